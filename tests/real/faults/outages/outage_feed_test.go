package outages

import (
	"errors"
	"maps"
	"net/http"
	"slices"
	"testing"

	"weir.dev/tests/real/internal/cluster"
)

// The liveness rule: a mirror whose feed has no working watch, while the apiserver answers other requests, is stale whatever
// the cause. Each resource here has another cause, which lasts until the test removes it.
func TestOutageFeedFailsForever(t *testing.T) {
	r := newFixture(t, cluster.Options{SingleAPIServer: true})
	causes := map[resource]fault{
		configMaps:      when(isWatch, respondWithError(http.StatusInternalServerError)),
		serviceAccounts: when(isWatch, throttle(30)),
		limitRanges:     when(isWatch, hang),
		budgets:         when(isWatch, respondOK(errorEvent(http.StatusInternalServerError))),
		podTemplates:    when(isWatch, respondOK("not an event\n")),
		endpoints:       when(isWatch, respondOK("")),
	}
	failing := slices.Collect(maps.Keys(causes))
	healthy := nodes
	faults := r.inject()
	r.start(append(failing, healthy)...)
	open := r.watchAll(mirror, append(failing, healthy)...)
	group := r.startInformers(1, failing...)
	r.awaitGauge(staleGauge, false)

	for res, cause := range causes {
		faults.set(res, cause)
	}
	r.cut()

	r.expectWatchesEnd(open, failing...)
	r.expectPassthrough("during", failing...)
	r.await("informers follow the apiserver", waitTimeout, func(w *weir) error {
		return errors.Join(group[w].contain("during"), group[w].watch(passed))
	})
	r.check("no informer lists again", func(w *weir) error { return group[w].neverRelisted() })
	r.awaitGauge(staleGauge, true)
	r.await("errors in the log name each resource, and the cause", waitTimeout, func(w *weir) error {
		return errors.Join(
			forAll(failing, func(res resource) error { return w.logged("ERROR", res.plural) }),
			w.logged("ERROR", configMaps.plural, injectedMessage))
	})
	r.expectEvents(open, "during", healthy)
	r.check("weir stays ready", func(w *weir) error { return w.proxy().Ready(t.Context()) })

	for _, res := range failing {
		faults.set(res, nil)
	}

	r.expectReturn("during", failing...)
	r.awaitGauge(staleGauge, false)
}

// A feed fails at each step of its start. The watches that wait for the mirror pass through, and the mirror starts by itself
// once the fault is gone.
func TestOutageFeedFailsWhileLoading(t *testing.T) {
	r := newFixture(t, cluster.Options{SingleAPIServer: true})
	causes := map[resource]fault{
		configMaps:      when(isFirstPage, respondWithError(http.StatusInternalServerError)),
		limitRanges:     when(isFirstPage, respondOK(`{"kind":"LimitRangeList","items":[`)),
		podTemplates:    when(isFirstPage, throttle(1)),
		serviceAccounts: when(isLaterPage, respondWithError(http.StatusInternalServerError)),
		budgets:         when(isFullWatch, respondWithError(http.StatusInternalServerError)),
	}
	failing := slices.Collect(maps.Keys(causes))
	r.fill(serviceAccounts, pageSize+1)
	faults := r.inject()
	for res, cause := range causes {
		faults.set(res, cause)
	}
	r.start()

	// The mirror of budgets completes its list and may answer until it is stale, so only the others must pass through at once.
	neverLoaded := slices.DeleteFunc(slices.Clone(failing), func(res resource) bool { return res == budgets })
	open := r.watchAll(passed, neverLoaded...)
	r.expectEvents(open, "first", neverLoaded...)
	r.await("a mirror whose first watch fails passes through", waitTimeout, func(w *weir) error {
		stream, err := watchFrom(t.Context(), w.client, budgets.path()+watching, passed)
		if err == nil {
			stream.Close()
		}
		return err
	})
	r.await("every fault hits", waitTimeout, func(w *weir) error {
		return forAll(failing, func(res resource) error { return faults.hit(w, res) })
	})
	r.expectPassthrough("during", failing...)
	r.awaitGauge(staleGauge, true)

	for _, res := range failing {
		faults.set(res, nil)
	}

	r.expectReturn("during", failing...)
	r.awaitGauge(staleGauge, false)
}
