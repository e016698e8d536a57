// Package controllers has the changes of docs/guides/controllers.md for JobSet. install-jobset.sh copies this file into JobSet's
// package of the same name, and makes JobSet call its two functions.
package controllers

import (
	"fmt"
	"log"
	"os"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
	jobset "sigs.k8s.io/jobset/api/jobset/v1alpha2"

	"weir.dev/controllers/shardmanager"
)

// declarationVariable names the function that declares Jobs and Services.
const declarationVariable = "JOBSET_DECLARATION"

var declarations = map[string]func(client.Object) shardmanager.Option{
	"OnlyChildren": shardmanager.OnlyChildren,
	"Owned":        shardmanager.Owned,
}

var group *shardmanager.Group

// ShardedOptions prepares the group, and returns the manager's options for it. It exits on an error.
func ShardedOptions(config *rest.Config, options manager.Options) manager.Options {
	var err error
	if group, err = newGroup(config, options.LeaderElectionNamespace); err != nil {
		log.Fatal(err)
	}
	return group.Options(options)
}

// newGroup is given the Lease's namespace, because the tests do not run JobSet in a pod.
func newGroup(config *rest.Config, namespace string) (*shardmanager.Group, error) {
	name := os.Getenv(declarationVariable)
	declare := declarations[name]
	if declare == nil {
		return nil, fmt.Errorf("%s is %q, want OnlyChildren or Owned", declarationVariable, name)
	}
	return shardmanager.New(config, "jobset", shardmanager.Namespace(namespace),
		shardmanager.Primary(&jobset.JobSet{}), declare(&batchv1.Job{}), declare(&corev1.Service{}))
}

// CompleteSharded takes the place of the builder's Complete for the controller of JobSets.
func CompleteSharded(mgr manager.Manager, b *builder.Builder, reconciler reconcile.Reconciler) error {
	return group.Complete(mgr, b, &jobset.JobSet{}, reconciler)
}
