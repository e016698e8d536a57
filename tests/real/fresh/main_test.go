// Package fresh tests consistent reads, which must include every write acknowledged before the request, and
// their cost to upstream. weir reads from an apiserver that lags behind the one being written to, because its
// etcd connection is delayed or it is occasionally frozen. A single-process weir and a fleet run side by side
// and mirror on demand. WEIR_PLAIN=1 substitutes an apiserver for weir.
package fresh

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// deployment is a running weir with one topology.
type deployment struct {
	name     string
	topology cluster.Topology
	weir     *cluster.Weir
}

var (
	// plane is the control plane of this run.
	plane *cluster.Cluster
	// deployments are the weirs that run for the whole package.
	deployments []*deployment

	nextID atomic.Int64
)

// topologies are the topologies under test. The zero value is a single process.
var topologies = map[string]cluster.Topology{
	"one process": {},
	"processes":   {Shards: 2, Replicas: 1, Proxies: 2},
}

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	// Proofs are the subject, and a direct read is fresh without one.
	cluster.DisableDirectReads()
	startTime := time.Now()
	var err error
	options := cluster.Options{Lagging: true, Plain: modes.IsPlain(), Arguments: []string{cluster.AccessLogFlag}}
	if plane, err = cluster.Start(ctx, options); err != nil {
		fmt.Fprintln(os.Stderr, "start of the control plane:", err)
		return 1
	}
	defer plane.Close()
	deployments = []*deployment{{"one process", topologies["one process"], plane.Weir}}
	if !modes.IsPlain() {
		fleet, err := plane.StartTopology(ctx, "fleet", topologies["processes"], nil)
		if err != nil {
			fmt.Fprintln(os.Stderr, "start of the fleet:", err)
			return 1
		}
		defer fleet.Kill()
		deployments = append(deployments, &deployment{"processes", topologies["processes"], fleet})
	}
	fmt.Fprintf(os.Stderr, "control plane ready in %.1f s, plain=%v, logs in %s\n", time.Since(startTime).Seconds(), modes.IsPlain(), plane.Dir)
	go func() { // on interrupt, stop the processes, which makes the remaining tests fail
		<-ctx.Done()
		plane.Close()
	}()
	return m.Run()
}

// skipInPlainMode skips a weir-specific test in plain mode.
func skipInPlainMode(t testing.TB) {
	t.Helper()
	if modes.IsPlain() {
		t.Skip("does not apply in plain mode")
	}
}

// endpoints returns the endpoints of all deployments.
func endpoints() []client.Endpoint {
	var all []client.Endpoint
	for _, f := range deployments {
		all = append(all, f.weir.Endpoints...)
	}
	return all
}
