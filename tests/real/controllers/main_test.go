// Package controllers runs kube-controller-manager's garbage collector and namespace controller through weir.
// A collector that misses events leaves garbage, and one that reads wrong data deletes live objects. The
// tests check each object's final state directly at upstream, and the requested deletions in the audit logs.
package controllers

import (
	"context"
	"fmt"
	"os"
	"testing"

	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/modes"
)

// plane is the control plane of this run, with the controllers connected to weir. weir mirrors on demand
// whatever the garbage collector watches, which is nearly everything, in both protobuf and JSON.
var plane *cluster.Cluster

func TestMain(m *testing.M) {
	modes.SetParallelism(12)
	os.Exit(cluster.Run(withControllers{m}, start))
}

func start(ctx context.Context) (*cluster.Cluster, error) {
	cluster.UseDirectReads()
	var err error
	plane, err = cluster.Start(ctx, cluster.Options{Lagging: true, Plain: modes.IsPlain()})
	return plane, err
}

// withControllers runs the tests while the controllers run.
type withControllers struct{ tests *testing.M }

func (b withControllers) Run() int {
	manager, err := plane.StartGarbageCollector(plane.Weir.Endpoint(0), modes.IsLong())
	if err != nil {
		fmt.Fprintln(os.Stderr, "start of the controllers:", err)
		return 1
	}
	defer manager.Kill()
	code := b.tests.Run()
	if code != 0 {
		fmt.Fprintf(os.Stderr, "end of the controllers' log:\n%s\n", manager.Tail())
	}
	return code
}
