package outages

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/cluster"
)

// A restarted `weir serve` has no log from before its list, so its clients resume below the floor.
func TestOutageServeRestarts(t *testing.T) {
	expectNoWatcherStranded(t, serve, func(r *fixture, w *weir) *cluster.Member {
		r.must(restart(t.Context(), w.proxy()))
		return w.proxy()
	})
}

// Informers watch a mirror again after their proxy moves to a new set of shards.
func TestOutageProxyMovesToNewShards(t *testing.T) {
	expectNoWatcherStranded(t, processes, func(r *fixture, w *weir) *cluster.Member {
		wider := processes
		wider.shape = cluster.Topology{Shards: 3, Replicas: 1, Proxies: 1}
		next := r.deploy(cluster.Deployment{Name: "-next", Mirrors: mirrorFlags(configMaps, serviceAccounts)}, wider)
		r.must(next.fleet.AwaitReady(t.Context()))
		r.must(next.proxy().Replace(w.proxy()))
		r.must(next.proxy().AwaitReady(t.Context(), waitTimeout))
		return next.proxy()
	})
}

// expectNoWatcherStranded replaces weir's mirrors under 200 informers.
func expectNoWatcherStranded(t *testing.T, p topology, replace func(*fixture, *weir) (proxy *cluster.Member)) {
	quiet, busy := configMaps, serviceAccounts
	r := newFixture(t, cluster.Options{SingleAPIServer: true})
	r.create(quiet, "first")
	r.keepBusy(busy)
	r.startWith(cluster.Deployment{Mirrors: mirrorFlags(quiet, busy)}, p)
	w := r.weirs[0]
	group := slices.Concat(r.startInformers(150, quiet)[w], r.startInformers(50, busy)[w])

	startTime := time.Now()
	proxy := replace(r, w)

	r.create(quiet, "after")
	r.create(busy, "after")
	r.await("every informer gets events again", waitTimeout, func(*weir) error { return group.contain("after") })
	// A watch that has moved to its mirror keeps the header of a passed one.
	r.await("every informer watches a mirror", waitTimeout, func(*weir) error {
		metrics, err := proxy.Metrics(t.Context())
		if served := int(metrics.Sum("weir_watches_open")); err == nil && served != len(group) {
			err = fmt.Errorf("mirrors serve %d of %d watches", served, len(group))
		}
		return err
	})
	r.check("no informer lists again", func(*weir) error { return group.neverRelisted() })
	r.expectOneListEach(startTime, quiet, busy)
	r.check("no informer lists at the apiserver", func(w *weir) error {
		return forAll([]resource{quiet, busy}, func(res resource) error {
			// weir may have passed an informer's first list, if its review was slow.
			lists, err := r.audit.Requests(audit.Filter{AgentPrefix: w.agent(), Resource: res.plural, Verb: "list", Since: startTime})
			if err == nil && len(lists) > 0 {
				err = fmt.Errorf("%d lists, such as %s", len(lists), lists[0])
			}
			return err
		})
	})
}
