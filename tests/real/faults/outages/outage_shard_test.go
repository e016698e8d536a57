package outages

import (
	"errors"
	"net/http"
	"testing"

	"weir.dev/tests/real/internal/cluster"
)

// unavailableGauge is positive while a shard has no replica.
const unavailableGauge = "weir_holes"

// With both replicas of a shard killed and a healthy apiserver, clients are served and the proxy stays ready.
func TestOutageShardIsKilled(t *testing.T) {
	kill := func(replicas []*cluster.Member) error {
		for _, replica := range replicas {
			replica.Kill()
		}
		return nil
	}
	revive := func(replicas []*cluster.Member) error { return startAll(t.Context(), replicas) }
	expectServiceWithoutShard(t, kill, revive)
}

// Reads pass through while a shard's replicas keep their connections open but never respond.
func TestOutageShardHangs(t *testing.T) {
	delay := func(replicas []*cluster.Member) error { return errors.Join(replicas[0].Pause(), replicas[1].Pause()) }
	resume := func(replicas []*cluster.Member) error {
		return errors.Join(replicas[0].Continue(), replicas[1].Continue())
	}
	expectServiceWithoutShard(t, delay, resume)
}

func expectServiceWithoutShard(t *testing.T, remove, restore func(replicas []*cluster.Member) error) {
	r := newFixture(t, cluster.Options{SingleAPIServer: true})
	r.fill(configMaps, 20)
	r.startWith(cluster.Deployment{Mirrors: mirrorFlags(configMaps)}, processes)
	replicas := r.weirs[0].fleet.Replicas(0)
	open := r.watchAll(mirror, configMaps)
	group := r.startInformers(10, configMaps)
	r.awaitGauge(unavailableGauge, false)

	r.must(remove(replicas))

	r.expectWatchesEnd(open, configMaps)
	r.expectPassthrough("during", configMaps)
	r.await("informers follow the apiserver", waitTimeout, func(w *weir) error {
		return errors.Join(group[w].contain("during"), group[w].watch(passed))
	})
	r.awaitGauge(unavailableGauge, true)
	r.check("the proxy is ready and passes writes", func(w *weir) error {
		_, err := w.client.Write(t.Context(), http.MethodPost, configMaps.path(), configMaps.object("written"))
		return errors.Join(err, w.proxy().Ready(t.Context()))
	})

	r.must(restore(replicas))

	r.expectReturn("during", configMaps)
	r.awaitGauge(unavailableGauge, false)
	want := r.listUpstream(configMaps).names
	r.await("informers hold every object", waitTimeout, func(w *weir) error { return group[w].containExactly(want) })
}
