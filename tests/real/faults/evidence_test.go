// Metrics as evidence of faults and recovery.

package faults

import (
	"context"
	"fmt"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// The metrics that show a fault's effects.
const (
	failovers    = "weir_failovers_total"
	sessionsLost = "weir_sessions_lost_total"
	sessionsUp   = "weir_sessions_up"
	holes        = "weir_holes"
	feedLost     = "weir_feed_lost_total"
	warmStarts   = "weir_warm_starts_total"
)

// processID identifies one process of a member. Counters reset on restart.
type processID struct {
	member string
	pid    int
}

// scrape is one scrape of every running member.
type scrape map[processID]cluster.Metrics

// scrapeFleet scrapes all members, and fails the test unless each responds.
func scrapeFleet(t testing.TB, f *cluster.Fleet) scrape {
	t.Helper()
	r, err := scrapeExcept(t.Context(), f, nil)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// scrapeExcept scrapes all members but the one that is down or frozen, which may be nil.
func scrapeExcept(ctx context.Context, f *cluster.Fleet, faulty *cluster.Member) (scrape, error) {
	r := scrape{}
	for _, member := range f.Members() {
		if member == faulty {
			continue
		}
		metrics, err := member.Metrics(ctx)
		if err != nil {
			return nil, err
		}
		r[processID{member.Name, member.Process().PID()}] = metrics
	}
	return r, nil
}

// since returns a counter's increase over all members. A restarted member counts from zero.
func (r scrape) since(before scrape, name string) float64 {
	sum := 0.0
	for id, metrics := range r {
		sum += metrics.Sum(name) - before[id].Sum(name)
	}
	return sum
}

// growth returns the increase of each fault counter that grew.
func (r scrape) growth(before scrape) map[string]float64 {
	grown := map[string]float64{}
	for _, name := range []string{failovers, sessionsLost, feedLost, warmStarts} {
		if by := r.since(before, name); by > 0 {
			grown[name] = by
		}
	}
	return grown
}

// anyCounterIncreased returns a check that succeeds once any of the counters has increased. It leaves out the faulty member.
func anyCounterIncreased(faulty *cluster.Member, before scrape, names ...string) func(context.Context) error {
	return func(ctx context.Context) error {
		now, err := scrapeExcept(ctx, fleet, faulty)
		if err != nil {
			return err
		}
		for _, name := range names {
			if now.since(before, name) > 0 {
				return nil
			}
		}
		return fmt.Errorf("none of %v grew", names)
	}
}

// checkHealthy returns nil if all members are ready, every proxy has a session with every node, and no shard is
// unavailable.
func checkHealthy(ctx context.Context, f *cluster.Fleet) error {
	for _, member := range f.Members() {
		if err := member.Ready(ctx); err != nil {
			return err
		}
	}
	for _, proxy := range f.Proxies {
		metrics, err := proxy.Metrics(ctx)
		if err != nil {
			return err
		}
		for _, name := range []string{sessionsUp, holes} {
			if !metrics.Has(name) {
				return fmt.Errorf("%s has no metric %s", proxy.Name, name)
			}
		}
		if up := int(metrics.Sum(sessionsUp)); up != len(f.Nodes) {
			return fmt.Errorf("%s has %d sessions of %d", proxy.Name, up, len(f.Nodes))
		}
		if n := metrics.Sum(holes); n > 0 {
			return fmt.Errorf("%s reports %v unavailable shards", proxy.Name, n)
		}
	}
	return nil
}

// awaitReadPaths waits until every proxy reads pods from a local replica or from the nodes, as it is configured to.
func awaitReadPaths(t *testing.T) {
	t.Helper()
	for _, proxy := range fleet.Proxies {
		c := client.New(proxy.Endpoint(), cluster.AdminToken, "faults-paths/"+t.Name())
		defer c.Close()
		wait.Eventually(t, "a list takes the configured path", waitTimeout, func() error {
			return proxy.CheckReadPath(t.Context(), pods.plural, func() { servedByMirror(t, c, pods) })
		})
	}
}

// awaitHealthy waits until the fleet has fully recovered.
func awaitHealthy(t testing.TB, f *cluster.Fleet) {
	t.Helper()
	wait.Eventually(t, "the fleet is healthy", waitTimeout, func() error { return checkHealthy(t.Context(), f) })
}
