// Package faults injects faults into weir under load: it kills and freezes processes, cuts, delays and stalls
// links, and delays and restarts apiservers. Everything that the watchers and listers receive is checked
// against upstream's history. Each fault must have an observable effect, or it proves nothing.
package faults

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// The size of the fleet that all tests share.
var shards = modes.Pick(2, 4)

const (
	replicas = 2
	proxies  = 2
)

var (
	// plane is the control plane of this run. Its only weir is the fleet.
	plane *cluster.Cluster
	// fleet is the weir under test. Each test must leave it fully recovered.
	fleet *cluster.Fleet

	nextID atomic.Int64
)

// mirroredResources has a built-in and a custom resource, which need different upstream requests, and two more for the
// upgrade test.
var mirroredResources = []string{"pods", "gauges.metering.weir.test", "configmaps", "csidrivers.storage.k8s.io"}

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	// The faults are to hit the proofs of consistent lists, which direct reads would bypass.
	cluster.DisableDirectReads()
	startTime := time.Now()
	var err error
	plane, err = cluster.Start(ctx, cluster.Options{
		Mirrors:        mirroredResources,
		ObserveAtGated: modes.IsLong(), // long mode restarts both other apiservers
		Topology:       cluster.Topology{Shards: shards, Replicas: replicas, Proxies: proxies, Relays: true},
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, "start of the control plane:", err)
		return 1
	}
	defer plane.Close()
	fleet = plane.Weir.Fleet
	fmt.Fprintf(os.Stderr, "control plane and fleet ready in %.1f s, logs in %s\n", time.Since(startTime).Seconds(), plane.Dir)
	go func() { // on interrupt, stop the processes, which makes the remaining tests fail
		<-ctx.Done()
		plane.Close()
	}()
	return m.Run()
}
