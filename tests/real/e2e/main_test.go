// Package e2e runs Kubernetes' sig-api-machinery e2e tests through weir. specs.txt lists the specs that pass
// on a plain kube-apiserver with kube-controller-manager and no kubelet. Each must pass here; a skipped or
// missing spec is a failure. The specs and the controllers send all their requests through weir.
package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// plane is the control plane of this run.
var plane *cluster.Cluster

// compactionInterval is upstream's etcd compaction interval. One long-mode spec waits for a compaction.
const compactionInterval = time.Minute

func TestMain(m *testing.M) { os.Exit(cluster.Run(withControllers{m}, start)) }

func start(ctx context.Context) (*cluster.Cluster, error) {
	var err error
	plane, err = cluster.Start(ctx, cluster.Options{
		SingleAPIServer: !modes.IsLong(), Plain: modes.IsPlain(), Unseeded: true,
		Flags: []string{"--etcd-compaction-interval", compactionInterval.String()},
	})
	return plane, err
}

// withControllers runs the tests while the controllers run.
type withControllers struct{ tests *testing.M }

func (b withControllers) Run() int {
	manager, err := startControllers(context.Background())
	if err != nil {
		fmt.Fprintln(os.Stderr, "start of the controllers:", err)
		return 1
	}
	defer manager.Kill()
	return b.tests.Run()
}

// fakeNode is a fake Ready node. The specs require one, although none runs a pod.
const fakeNode = `{"apiVersion":"v1","kind":"Node","metadata":{"name":"paper"},"status":{
"conditions":[{"type":"Ready","status":"True"}],
"capacity":{"cpu":"8","memory":"16Gi","pods":"110"},"allocatable":{"cpu":"8","memory":"16Gi","pods":"110"}}}`

// startControllers creates the node, starts the controllers and waits until they are working. Long mode runs
// all of kube-controller-manager except the node lifecycle controller; otherwise only the required ones run.
func startControllers(ctx context.Context) (*cluster.Process, error) {
	upstream := plane.Upstream(cluster.AdminToken, "weir-suite/start")
	defer upstream.Close()
	if _, err := upstream.Write(ctx, http.MethodPost, "/api/v1/nodes", []byte(fakeNode)); err != nil {
		return nil, err
	}
	untainted := []byte(`{"spec":{"taints":null}}`) // upstream taints every new node
	if _, err := upstream.Write(ctx, http.MethodPatch, "/api/v1/nodes/paper", untainted); err != nil {
		return nil, err
	}
	var manager *cluster.Process
	var err error
	if modes.IsLong() {
		manager, err = plane.StartControllerManager(plane.Weir.Endpoint(0), "*", "-node-lifecycle-controller")
	} else {
		manager, err = plane.StartNamespaceControllers(plane.Weir.Endpoint(0))
	}
	if err != nil {
		return nil, err
	}
	if err := awaitAccount(ctx, upstream, manager); err != nil {
		manager.Kill()
		return nil, fmt.Errorf("%w\n%s", err, manager.Tail())
	}
	return manager, nil
}

// awaitAccount waits until the controllers have created the default namespace's service account.
func awaitAccount(ctx context.Context, upstream *client.Client, manager *cluster.Process) error {
	return wait.Within(time.Minute, func() error {
		select {
		case <-manager.Done():
			return errors.New("the controllers have ended")
		default:
		}
		const account = "/api/v1/namespaces/default/serviceaccounts/default"
		response, err := upstream.Send(ctx, client.Request{Path: account})
		if err == nil && response.Status != http.StatusOK {
			err = fmt.Errorf("%s: %d", account, response.Status)
		}
		return err
	})
}
