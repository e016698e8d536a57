// Package controllers runs kube-controller-manager's garbage collector and namespace controller through weir.
// A collector that misses events leaves garbage, and one that reads wrong data deletes live objects. The
// tests check each object's final state directly at upstream, and the requested deletions in the audit logs.
package controllers

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"testing"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// plane is the control plane of this run, with the controllers connected to weir. weir mirrors on demand
// whatever the garbage collector watches, which is nearly everything, in both protobuf and JSON.
var plane *cluster.Cluster

func TestMain(m *testing.M) {
	modes.SetParallelism(12)
	os.Exit(cluster.Run(withControllers{m}, start))
}

func start(ctx context.Context) (*cluster.Cluster, error) {
	var err error
	plane, err = cluster.Start(ctx, cluster.Options{Lagging: true, Plain: modes.IsPlain(), Arguments: []string{cluster.AccessLogFlag}})
	return plane, err
}

// withControllers runs the tests while the controllers run.
type withControllers struct{ tests *testing.M }

func (b withControllers) Run() int {
	manager, err := startControllers()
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

// startControllers starts the controllers again if weir has passed an informer's first read for slowness.
func startControllers() (manager *cluster.Process, err error) {
	weir := plane.Weir.Endpoint(0)
	err = client.Repeat(func() (_ []client.SlowPass, err error) {
		if manager, err = plane.StartGarbageCollector(weir, modes.IsLong()); err != nil {
			return nil, err
		}
		if err := awaitCollector(manager); err != nil {
			return nil, err
		}
		requests, err := auditLog().Requests(audit.Filter{User: managerUser})
		passed := informerReads(requests)
		if err != nil || len(passed) == 0 || plane.Weir.Plain {
			return nil, err
		}
		manager.Kill() // weir logs a watch when it ends
		passes, err := weir.AccessLog.SlowPasses(audit.IDs(passed))
		if len(passes) == 0 {
			err = errors.Join(fmt.Errorf("these reached upstream, and not all for slowness: %v", passed), err)
		}
		return passes, err
	})
	return manager, err
}

// awaitCollector waits until an orphan is deleted. The garbage collector begins to work when its informers have synced.
func awaitCollector(manager *cluster.Process) error {
	ctx, upstream := context.Background(), plane.Upstream(cluster.AdminToken, "weir-suite/start")
	defer upstream.Close()
	const collection = "/api/v1/namespaces/default/configmaps"
	const orphan = `{"metadata":{"name":"orphan","ownerReferences":[{"apiVersion":"v1","kind":"ConfigMap","name":"absent","uid":"absent"}]}}`
	if _, err := upstream.Write(ctx, http.MethodPost, collection, []byte(orphan)); err != nil {
		return err
	}
	return manager.Await(ctx, func() error {
		response, err := upstream.Send(ctx, client.Request{Path: collection + "/orphan"})
		if err == nil && response.Status != http.StatusNotFound {
			err = errors.New("the garbage collector has not deleted an orphan")
		}
		return err
	})
}
