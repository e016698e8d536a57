// Tests of process restarts.

package faults

import (
	"context"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

var auditLog = sync.OnceValue(func() *audit.Log { return audit.NewLog(plane.Instances...) })

// probeFreeLoad is a load that needs no freshness probes.
var probeFreeLoad = loadConfig{writesPerSecond: lightLoad.writesPerSecond, watchersOfEach: 1, listers: 2, queries: cachedQueries}

// upstreamLists returns the feeds' full lists since the given time, by resource.
func upstreamLists(t *testing.T, since time.Time) map[string][]audit.Entry {
	t.Helper()
	// Fence the audit logs: once this request is logged, earlier ones are too.
	mark := "faults-fence/" + t.Name() + time.Now().Format(time.RFC3339Nano)
	for _, instance := range plane.Instances {
		c := client.New(instance.Direct(), cluster.AdminToken, mark)
		c.Must(t, client.Request{Path: "/version"})
		c.Close()
	}
	wait.Eventually(t, "the audit logs", waitTimeout, func() error {
		found, err := auditLog().Requests(audit.Filter{AgentPrefix: mark})
		if err == nil && len(found) < len(plane.Instances) {
			err = context.DeadlineExceeded
		}
		return err
	})
	lists := map[string][]audit.Entry{}
	for _, k := range resources {
		entries, err := auditLog().Requests(audit.Filter{Since: since, Resource: k.plural})
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			if e.IsLoad() {
				lists[k.plural] = append(lists[k.plural], e)
			}
		}
	}
	return lists
}

// TestRF03_RollingRestartCausesNoRelist gracefully restarts every process in turn during writes.
func TestRF03_RollingRestartCausesNoRelist(t *testing.T) {
	awaitHealthy(t, fleet)
	l := startLoad(t, plane.Weir.Endpoints, 4, probeFreeLoad)
	since := time.Now()
	for _, member := range fleet.Members() {
		startTime := time.Now()
		if err := member.Terminate(); err != nil {
			t.Error(err)
		}
		ended := time.Since(startTime)
		if err := member.Start(); err != nil {
			t.Fatal(err)
		}
		if err := member.AwaitReady(t.Context(), waitTimeout); err != nil {
			t.Fatal(err)
		}
		awaitHealthy(t, fleet)
		t.Logf("%s exited within %.1f s, fleet healthy after %.1f s, %d relists so far", member.Name, ended.Seconds(),
			time.Since(startTime).Seconds(), l.relists())
	}
	l.finish(t)
	l.assertNoRelist(t)
	for resource, lists := range upstreamLists(t, since) {
		t.Errorf("feeds listed %s %d times, first %s", resource, len(lists), lists[0])
	}
	warm := 0.0
	for _, metrics := range scrapeFleet(t, fleet) {
		warm += metrics.Sum(warmStarts)
	}
	if warm < float64(len(fleet.Nodes)) {
		t.Errorf("%v warm starts were counted on %d restarted nodes", warm, len(fleet.Nodes))
	}
}

// TestKilledProxyCostsOneReconnect kills a proxy. Each of its clients must resume on the other proxy.
func TestKilledProxyCostsOneReconnect(t *testing.T) {
	awaitHealthy(t, fleet)
	l := startLoad(t, plane.Weir.Endpoints, 5, lightLoad)
	victims := l.watchersAt(0)
	if len(victims) == 0 {
		t.Fatal("no watcher is connected to proxy 0")
	}
	streams := map[*watcher]int{}
	for _, w := range victims {
		streams[w] = w.snapshot().Streams
	}
	fleet.Proxies[0].Kill()
	for _, w := range victims {
		wait.Eventually(t, w.String()+" is at the other proxy", waitTimeout, func() error {
			if s := w.snapshot(); s.Proxy == 0 {
				return context.DeadlineExceeded
			}
			return nil
		})
	}
	known := map[resource]uint64{pods: l.acknowledged(pods), gauges: l.acknowledged(gauges)}
	for _, w := range victims {
		wait.Eventually(t, w.String()+" has what was written meanwhile", waitTimeout, func() error {
			if w.outstanding(known[w.kind]) > 0 {
				return context.DeadlineExceeded
			}
			return nil
		})
		if s := w.snapshot(); s.Streams != streams[w]+1 {
			t.Errorf("%s: %d streams, want one more than %d: %v", w, s.Streams, streams[w], s.LastErr)
		}
	}
	if err := fleet.Proxies[0].Start(); err != nil {
		t.Fatal(err)
	}
	awaitHealthy(t, fleet)
	l.finish(t)
	l.assertNoRelist(t)
}

// TestOneReplicaOfEveryShardKilledAtOnce kills half of the nodes, one per shard, including the feeding nodes.
func TestOneReplicaOfEveryShardKilledAtOnce(t *testing.T) {
	const rounds = 2
	awaitHealthy(t, fleet)
	l := startLoad(t, plane.Weir.Endpoints, 9, lightLoad)
	since := time.Now()
	for round := range rounds {
		var group sync.WaitGroup
		for shard := range shards {
			node := fleet.Node(shard, (round+shard)%replicas)
			group.Go(func() {
				if err := node.Restart(); err != nil {
					t.Error(err)
				}
			})
		}
		group.Wait()
		awaitHealthy(t, fleet)
	}
	t.Logf("%d rounds took %.1f s", rounds, time.Since(since).Seconds())
	l.finish(t)
	l.assertNoRelist(t)
}

// TestAllNodesKilled kills every replica. Upstream must see one list per mirror, not one per node.
func TestAllNodesKilled(t *testing.T) {
	awaitHealthy(t, fleet)
	l := startLoad(t, plane.Weir.Endpoints, 6, probeFreeLoad)
	since := time.Now()
	var group sync.WaitGroup
	for _, node := range fleet.Nodes {
		group.Go(node.Kill)
	}
	group.Wait()
	for _, node := range fleet.Nodes {
		if err := node.Start(); err != nil {
			t.Fatal(err)
		}
	}
	awaitHealthy(t, fleet)
	t.Logf("healthy after %.1f s, %d clients relisted", time.Since(since).Seconds(), l.relists())
	l.finish(t)
	lists := upstreamLists(t, since)
	for _, k := range resources {
		if n := len(lists[k.plural]); n != 1 {
			t.Errorf("%s was listed %d times, want once: %v", k.plural, n, lists[k.plural])
		}
	}
}
