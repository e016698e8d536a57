package outages

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/cluster"
)

// One watch asks for a resource of 100 MB at a memory limit of 16 MiB. Weir abandons that mirror, passes its reads through,
// and keeps serving the others.
func TestOutageResourceExceedsMemoryLimit(t *testing.T) {
	const limit = 16 << 20
	const elsewhere = "ballast"
	r := newFixture(t, cluster.Options{SingleAPIServer: true})
	r.create(namespaces, elsewhere)
	r.fill(configMaps.in(elsewhere).with(fmt.Sprintf(`"data":{"text":%q}`, strings.Repeat("x", 500_000))), 200)
	r.create(configMaps, "small")
	r.startWith(cluster.Deployment{Arguments: []string{"--memory-limit", "16Mi"}}, topologies...)
	r.await("the other mirror loads", waitTimeout, func(w *weir) error { return r.expectList(w, serviceAccounts.path()+cached, mirror) })
	other := r.watchAll(mirror, serviceAccounts)

	r.check("the watch that starts the mirror passes through", func(w *weir) error {
		stream, err := watchFrom(t.Context(), w.client, configMaps.path()+watching, passed)
		if err != nil {
			return err
		}
		defer stream.Close()
		return delivers(stream, "small")
	})
	// A mirror that is still loading passes through too, so the steps below must come after its end.
	r.await("the mirror is abandoned", recovery, func(w *weir) error { return w.logged("ERROR", "configmaps", "does not fit") })

	r.await("every process is within the limit", waitTimeout, func(w *weir) error {
		for _, member := range w.fleet.Members() {
			metrics, err := member.Metrics(t.Context())
			if err != nil {
				return err
			}
			const gauge = "weir_memory_accounted_bytes"
			if !metrics.Has(gauge) || metrics.Sum(gauge) > limit {
				return fmt.Errorf("%s: %s is %.0f", member.Name, gauge, metrics.Sum(gauge))
			}
		}
		return nil
	})
	r.expectPassthrough("during", configMaps)
	r.expectEvents(other, "during", serviceAccounts)
	r.expectEvents(r.watchAll(mirror, limitRanges), "during", limitRanges)
	r.check("other resources are served", func(w *weir) error {
		return errors.Join(
			r.expectList(w, serviceAccounts.path()+cached, mirror, "during"),
			r.expectList(w, secrets.path()+consistent, passed),
			w.proxy().Ready(t.Context()))
	})
}
