// Tests of shard failover.

package faults

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// deliveries records when each watcher received each revision.
type deliveries struct {
	mu  sync.Mutex
	all map[*watcher][]delivery
}

type delivery struct {
	rv    uint64
	shard int
	at    time.Time
}

func (d *deliveries) record(w *watcher, event client.Event) {
	if event.Type == "BOOKMARK" || w.slow {
		return
	}
	meta := event.Meta()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.all == nil {
		d.all = map[*watcher][]delivery{}
	}
	d.all[w] = append(d.all[w], delivery{meta.RV(), shardOf(meta), event.At})
}

// worstDelays returns each watcher's worst delivery delay, sorted, for a shard's events acknowledged between from
// and to. A shard of -1 selects all shards.
func (d *deliveries) worstDelays(l *load, shard int, from, to time.Time) []time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	var worst []time.Duration
	for _, given := range d.all {
		late, any := time.Duration(0), false
		for _, one := range given {
			acked, known := l.ackedAt(one.rv)
			if known && acked.After(from) && acked.Before(to) && (shard < 0 || one.shard == shard) {
				late, any = max(late, one.at.Sub(acked)), true
			}
		}
		if any {
			worst = append(worst, late)
		}
	}
	slices.Sort(worst)
	return worst
}

// percentile returns the p-th percentile of sorted values.
func percentile(sorted []time.Duration, p int) time.Duration {
	return sorted[min(len(sorted)*p/100, len(sorted)-1)]
}

// TestKilledShardGap kills shard replicas and logs the worst delay of that shard's events, per watcher and kill.
// No event may be lost, and no watcher may list again.
func TestKilledShardGap(t *testing.T) {
	const (
		kills     = 4
		after     = 2 * time.Second
		inFlight  = time.Second
		onlyAFew  = 20
		hundredth = 99
	)
	var given deliveries
	p := lightLoad
	p.onEvent = given.record
	awaitHealthy(t, fleet)
	l := startLoad(t, plane.Weir.Endpoints, 1, p)
	before := scrapeFleet(t, fleet)
	var gaps []time.Duration
	for i := range kills {
		node := fleet.Node(i%shards, i%replicas)
		killed := time.Now()
		node.Kill()
		wait.Sleep(t.Context(), after)
		if err := node.Start(); err != nil {
			t.Fatal(err)
		}
		awaitHealthy(t, fleet)
		gaps = append(gaps, given.worstDelays(l, node.Shard, killed.Add(-inFlight), killed.Add(after))...)
	}
	lost := scrapeFleet(t, fleet).since(before, sessionsLost)
	l.finish(t)
	l.assertNoRelist(t)
	if len(gaps) < onlyAFew || lost < kills {
		t.Fatalf("%d gaps measured and %v sessions lost: the kills had no effect", len(gaps), lost)
	}
	slices.Sort(gaps)
	worst := percentile(gaps, hundredth)
	t.Logf("%d gaps after %d kills: median %s, p99 %s, longest %s", len(gaps), kills, percentile(gaps, 50), worst, gaps[len(gaps)-1])
}

// TestDS04_HungReplicaCausesFailover freezes each replica of a shard in turn. Delivery must continue meanwhile, and
// the replica's stale messages after it resumes must not be treated as fresh.
func TestDS04_HungReplicaCausesFailover(t *testing.T) {
	const moment = 1500 * time.Millisecond // long enough for in-flight events to arrive
	awaitHealthy(t, fleet)
	l := startLoad(t, plane.Weir.Endpoints, 2, lightLoad)
	before := scrapeFleet(t, fleet)
	for _, node := range fleet.Replicas(1) {
		if err := node.Pause(); err != nil {
			t.Fatal(err)
		}
		wait.Sleep(t.Context(), moment)
		for _, w := range l.watchers {
			known := l.acknowledged(w.kind)
			if w.ns != "" || w.selector != "" || w.slow {
				continue
			}
			err := wait.Within(waitTimeout, func() error {
				if s := w.snapshot(); s.LastRV < known {
					return fmt.Errorf("at revision %d, want %d", s.LastRV, known)
				}
				return nil
			})
			if err != nil {
				t.Errorf("%s while %s is frozen: %v", w, node.Name, err)
			}
		}
		if err := node.Continue(); err != nil {
			t.Fatal(err)
		}
		l.assertFreshImmediately(t)
		awaitHealthy(t, fleet)
	}
	// Watches that follow a local replica need not leave a frozen node.
	if by := scrapeFleet(t, fleet).since(before, failovers); by == 0 && !fleet.Proxies[0].HasLocalReplicas() {
		t.Error("no fail-over was counted")
	}
	l.finish(t)
	l.assertNoRelist(t)
}

// assertFreshImmediately immediately sends a consistent list of each resource to every proxy, and checks its
// revision.
func (l *load) assertFreshImmediately(t *testing.T) {
	t.Helper()
	var group sync.WaitGroup
	for number, endpoint := range plane.Weir.Endpoints {
		c := client.New(endpoint, cluster.AdminToken, "faults-fresh/"+t.Name())
		defer c.Close()
		for _, k := range resources {
			group.Go(func() {
				known := l.acknowledged(k)
				response, err := c.Send(t.Context(), client.Request{Path: k.collectionPath("")})
				if err != nil {
					t.Errorf("proxy %d: %v", number, err)
					return
				}
				list, err := client.ParseList(response.Body)
				if err != nil || list.RV() < known {
					t.Errorf("proxy %d: list of %s is at %d after a write at %d (%d, %v)", number, k.plural, list.RV(), known, response.Status, err)
				}
			})
		}
	}
	group.Wait()
}
