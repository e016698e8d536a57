package outages

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/record"
)

// The apiserver writes six bytes of JSON for each "<", so an object that fits into etcd can exceed 8 MiB on the wire. Weir
// carries it in events, across a reconnect, from replica to replica, and in a first list.
func TestOutageLargeObject(t *testing.T) {
	r := newFixture(t, cluster.Options{SingleAPIServer: true})
	recorder := record.Start(t, r.upstream, podTemplates.path())
	r.start(podTemplates)
	open := r.watchAll(mirror, podTemplates)
	from, _ := recorder.Bounds()
	events := map[*weir]*[]client.Event{}
	for _, w := range r.weirs {
		events[w] = new([]client.Event)
	}
	receive := func(name string) {
		t.Helper()
		r.check("the watch delivers "+name, func(w *weir) error {
			read, err := readUntil(open[w][podTemplates], name)
			*events[w] = append(*events[w], read...)
			return err
		})
	}

	r.create(podTemplates.with(podTemplate(strings.Repeat("<", 1_400_000))), "large")
	receive("large")
	r.write(http.MethodPatch, podTemplates.path()+"/large", annotation(1))
	receive("large")
	r.cut()
	last := r.create(podTemplates, "small")
	receive("small")

	r.must(recorder.Await(last, waitTimeout))
	r.check("the events are the apiserver's", func(w *weir) error {
		return asError(record.CheckWatch(recorder.History, record.All, record.ObservedWatch{After: from, UpTo: last, Events: *events[w]}))
	})
	listsExactly := func(w *weir) error { return r.expectRecordedList(w, recorder, last) }
	r.check("the mirror's list is the apiserver's", listsExactly)

	r.check("the shard nodes restart one by one", func(w *weir) error {
		for _, node := range w.fleet.Nodes {
			if err := restart(t.Context(), node); err != nil {
				return err
			}
		}
		return nil
	})
	r.await("the list is exact after replicas copied each other", waitTimeout, listsExactly)

	restarted := time.Now()
	r.check("all processes restart together", func(w *weir) error {
		w.fleet.Kill()
		return startAll(t.Context(), w.fleet.Members())
	})
	r.await("the list is exact after a cold start", waitTimeout, listsExactly)
	r.expectOneListEach(restarted, podTemplates)
}

// expectRecordedList compares the mirror's list, byte for byte, with the record at the last write.
func (r *fixture) expectRecordedList(w *weir, recorder *record.Recorder, last uint64) error {
	result, err := list(r.t.Context(), w.client, podTemplates.path()+cached)
	if err != nil {
		return err
	}
	if err := mirror.checkHeader(result.header); err != nil {
		return err
	}
	var items [][]byte
	for _, item := range result.Items {
		items = append(items, item)
	}
	return asError(record.CheckList(recorder.History, record.All, last, items))
}

func asError(faults []record.Violation) error {
	if len(faults) == 0 {
		return nil
	}
	return fmt.Errorf("%d faults, first %s", len(faults), client.Excerpt([]byte(faults[0].String())))
}
