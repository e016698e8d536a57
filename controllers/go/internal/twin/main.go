// Command twin is the operator of the twin test in tests/real/sharding. It runs plain or sharded, with leader election in both
// cases, and has every habit that sharding could break.
//
//	twin plain|sharded NAMESPACE TIME_SCALE EXTERNAL_FILE
//
// It prints its status as the command member does, and a line for each reconcile and clean-up. It ignores further arguments.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/metrics/server"

	"weir.dev/controllers/shardmanager"
)

func main() {
	ctrl.SetLogger(klog.Background())
	if err := run(ctrl.SetupSignalHandler(), os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) < 4 {
		return errors.New("usage: twin plain|sharded NAMESPACE TIME_SCALE EXTERNAL_FILE")
	}
	namespace := args[1]
	scale, err := strconv.ParseFloat(args[2], 64)
	if err != nil {
		return err
	}
	config := ctrl.GetConfigOrDie()
	options := managerOptions(namespace)
	var group *shardmanager.Group
	if args[0] == "sharded" {
		group, err = shardmanager.New(config, "site-operator", shardmanager.TimeScale(scale), shardmanager.SourcesInEveryReplica(),
			shardmanager.Primary(&corev1.ConfigMap{}), shardmanager.Owned(&corev1.Secret{}), shardmanager.Owned(&corev1.ServiceAccount{}))
		if err != nil {
			return err
		}
		options = group.Options(options)
	}
	mgr, err := ctrl.NewManager(config, options)
	if err != nil {
		return err
	}
	o := &operator{Client: mgr.GetClient(), namespace: namespace, externalFile: args[3], events: make(chan event.GenericEvent)}
	if group == nil {
		err = o.watches(mgr).Complete(o)
	} else {
		err = group.Complete(mgr, o.watches(mgr), &corev1.ConfigMap{}, o)
	}
	if err = errors.Join(err, mgr.Add(poller{o, group == nil})); err != nil {
		return err
	}
	go report(group)
	return mgr.Start(ctx)
}

func managerOptions(namespace string) ctrl.Options {
	return ctrl.Options{
		Cache: cache.Options{
			DefaultNamespaces: map[string]cache.Config{namespace: {}},
			DefaultTransform:  stripAnnotations,
			ByObject:          map[client.Object]cache.ByObject{&corev1.ConfigMap{}: {Label: labels.SelectorFromSet(managed)}},
		},
		Metrics:        server.Options{BindAddress: "0"},
		LeaderElection: true, LeaderElectionID: "leader", LeaderElectionNamespace: namespace, LeaderElectionReleaseOnCancel: true,
		RetryPeriod: new(500 * time.Millisecond),
	}
}

func stripAnnotations(item any) (any, error) {
	if o, hasMetadata := item.(client.Object); hasMetadata {
		o.SetAnnotations(nil)
	}
	return item, nil
}

type line map[string]any

func emit(l line) { _ = json.NewEncoder(os.Stdout).Encode(l) }

func note(action, name string, uid types.UID) {
	emit(line{"event": "note", "action": action, "at": time.Now().UnixNano(), "name": name, "uid": uid})
}

// report takes a nil group in a plain replica, which is always ready.
func report(group *shardmanager.Group) {
	for range time.Tick(100 * time.Millisecond) {
		if group == nil {
			emit(line{"event": "status", "joined": true})
		} else {
			emit(line{"event": "status", "name": group.Member().Name(), "joined": group.Ready(nil) == nil, "open": group.Member().Status().Open})
		}
	}
}
