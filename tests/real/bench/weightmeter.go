// The CPU meter of the weights subcommand.

package main

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"weir.dev/tests/real/internal/cluster"
)

const (
	weighedIdleTime = 4 * time.Second
	// weirIdleTime is longer, since an idle weir sends only a request every few seconds.
	weirIdleTime = 12 * time.Second
	repetitions  = 3
)

// weightMeter measures loads as differences from idle, in microseconds. After an error it measures nothing.
//
// A load is too short to cause its share of garbage collections. So each begins after a collection, and is charged for the
// bytes that it has allocated.
type weightMeter struct {
	apiserver *cluster.Instance
	pids      []int
	// collection is the CPU time of one garbage collection.
	collection time.Duration
	// scrapeGarbage is what the meter's own scrape adds to the charge for garbage.
	scrapeGarbage float64
	// scrapedMiB is the cost of a MiB of metrics.
	scrapedMiB float64
	idleCores  float64
	// lastEventKiB is the mean size of the watch events of the last load.
	lastEventKiB float64
	err          error
}

func newWeightMeter(ctx context.Context, apiserver *cluster.Instance) (*weightMeter, error) {
	m := &weightMeter{apiserver: apiserver, pids: []int{apiserver.Process().PID()}}
	// The first collection has the garbage of the fill.
	m.fail(apiserver.CollectGarbage(ctx))
	for range repetitions {
		microseconds := m.processTime(m.pids, 0, func() error { return apiserver.CollectGarbage(ctx) })
		m.collection += time.Duration(microseconds/repetitions) * time.Microsecond
	}
	m.scrapeGarbage = m.apiserverTime(ctx, func() error { return nil })
	m.idleCores = m.apiserverTime(ctx, func() error { return sleep(ctx, weighedIdleTime) }) / float64(weighedIdleTime.Microseconds())

	admin := newClient(apiserver.Direct(), cluster.AdminToken)
	defer admin.Close()
	var bytes int
	scrapes := m.apiserverTime(ctx, func() error {
		for range repetitions {
			response, err := admin.Write(ctx, http.MethodGet, "/metrics", nil)
			if err != nil {
				return err
			}
			bytes += len(response.Body)
		}
		return nil
	})
	m.scrapedMiB = scrapes / (float64(bytes) / (1 << 20))
	return m, m.err
}

func (m *weightMeter) fail(err error) { m.err = cmp.Or(m.err, err) }

// processTime returns the CPU time of a load beyond that of processes that use so many cores when idle.
func (m *weightMeter) processTime(pids []int, idleCores float64, load func() error) float64 {
	if m.err != nil {
		return 0
	}
	used, elapsed, err := meterCPU([][]int{pids}, load)
	m.fail(err)
	return (used[0].Seconds() - idleCores*elapsed.Seconds()) * 1e6
}

// apiserverTime is the median of several rounds of a load. One alone may meet cold code, or the apiserver's periodic work.
func (m *weightMeter) apiserverTime(ctx context.Context, load func() error) float64 {
	var times [repetitions]float64
	for n := range times {
		times[n] = m.roundTime(ctx, load)
	}
	slices.Sort(times[:])
	return times[repetitions/2]
}

// roundTime is processTime for the apiserver, with the load's share of garbage collection.
func (m *weightMeter) roundTime(ctx context.Context, load func() error) float64 {
	if m.err != nil {
		return 0
	}
	errCollection := m.apiserver.CollectGarbage(ctx)
	before, errBefore := m.apiserver.Metrics(ctx)
	microseconds := m.processTime(m.pids, m.idleCores, load)
	after, errAfter := m.apiserver.Metrics(ctx)
	m.fail(errors.Join(errCollection, errBefore, errAfter))
	growth := func(name string) float64 { return after.Sum(name) - before.Sum(name) }
	m.lastEventKiB = growth("apiserver_watch_events_sizes_sum") / growth("apiserver_watch_events_sizes_count") / 1024

	// Go collects when the heap has doubled.
	due := growth("go_memstats_alloc_bytes_total") / (before.Sum("go_memstats_next_gc_bytes") / 2)
	owed := due - growth("go_gc_duration_seconds_count")
	return microseconds + owed*float64(m.collection.Microseconds()) - m.scrapeGarbage
}

// weirIdle returns the cores that an idle weir uses, and the requests that it sends in a second.
func (m *weightMeter) weirIdle(ctx context.Context, pids []int) (cores, requests float64) {
	before, errBefore := m.apiserver.Metrics(ctx)
	began := time.Now()
	microseconds := m.processTime(pids, 0, func() error { return sleep(ctx, weirIdleTime) })
	after, errAfter := m.apiserver.Metrics(ctx)
	m.fail(errors.Join(errBefore, errAfter))
	return microseconds / float64(weirIdleTime.Microseconds()), float64(requestsBetween(before, after)) / time.Since(began).Seconds()
}
