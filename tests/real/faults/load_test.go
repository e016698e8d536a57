// The shared workload.

package faults

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/record"
	"weir.dev/tests/real/internal/wait"
)

// load is a workload: writers at upstream, watchers and listers at the proxies, and the recorded history.
type load struct {
	*dataset
	watchers  []*watcher
	listers   []*lister
	recorders map[string]*record.Recorder // by plural

	upstream *client.Client
	writers  []*objectWriter
	endWrite context.CancelFunc
	endRead  context.CancelFunc
	endLists context.CancelFunc
	writes   sync.WaitGroup
	reads    sync.WaitGroup
	failed   atomic.Pointer[error] // a writer's error
}

// loadConfig configures a load.
type loadConfig struct {
	writesPerSecond int
	watchersOfEach  int // per spec, spread round-robin over the proxies
	listers         int
	queries         []string                     // the listers' queries
	returnsHome     bool                         // watchers return to their home proxy after a failover
	onEvent         func(*watcher, client.Event) // if set: called for each live event
}

var lightLoad = loadConfig{writesPerSecond: 40, watchersOfEach: 1, listers: 4, queries: allQueries}

// cachedQueries is a list query that needs no freshness proof.
var cachedQueries = []string{"resourceVersion=0"}

// allQueries covers paginated, resourceVersion=0 and consistent lists.
var allQueries = []string{"limit=5", "resourceVersion=0", "", "limit=9"}

// waitTimeout is the timeout for an expected outcome on a heavily loaded machine.
const waitTimeout = 60 * time.Second

// startLoad starts a load. It returns once every object has been written and every watcher has synced.
func startLoad(t *testing.T, endpoints []client.Endpoint, seed uint64, p loadConfig) *load {
	t.Helper()
	upstream := plane.Upstream(cluster.AdminToken, "faults-direct/"+t.Name())
	t.Cleanup(upstream.Close)
	l := &load{dataset: newDataset(t, upstream), recorders: map[string]*record.Recorder{}, upstream: upstream}
	for _, k := range resources {
		l.recorders[k.plural] = record.Start(t, upstream, k.collectionPath(""))
	}
	for number := range writers {
		w := l.writer(number, seed)
		if err := w.writeAll(t.Context()); err != nil {
			t.Fatal(err)
		}
		l.writers = append(l.writers, w)
	}
	l.startReaders(t, endpoints, p)
	l.startWriters(t, p)
	t.Cleanup(l.stop)
	return l
}

func (l *load) startReaders(t *testing.T, endpoints []client.Endpoint, p loadConfig) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	l.endRead = cancel
	for range p.watchersOfEach {
		for _, f := range l.watchSpecs() {
			w := f.watcher(len(l.watchers), len(l.watchers)%len(endpoints), endpoints, l.recorders[f.kind.plural].History)
			w.returnsHome = p.returnsHome
			if p.onEvent != nil {
				w.onEvent = func(event client.Event) { p.onEvent(w, event) }
			}
			l.watchers = append(l.watchers, w)
			l.reads.Go(func() { w.run(ctx) })
		}
	}
	lists, cancel := context.WithCancel(ctx)
	l.endLists = cancel
	for i := range p.listers {
		f := l.watchSpecs()[i*5%len(l.watchSpecs())]
		one := f.lister(i, endpoints, l.dataset, l.recorders[f.kind.plural].History)
		one.queries = p.queries
		l.listers = append(l.listers, one)
		l.reads.Go(func() { one.run(lists) })
	}
	l.reads.Go(func() { l.verifyContinuously(ctx) })
	for _, w := range l.watchers {
		wait.Eventually(t, w.String()+" has synced", waitTimeout, func() error {
			if s := w.snapshot(); s.LastRV == 0 || s.Streams == 0 {
				return fmt.Errorf("%+v", s)
			}
			return nil
		})
	}
}

// verifyContinuously checks the watchers while the load runs, and trims history that no client still needs.
func (l *load) verifyContinuously(ctx context.Context) {
	const kept = 2 * time.Minute // longer than any list takes
	type mark struct {
		at time.Time
		rv uint64
	}
	var marks []mark
	for ctx.Err() == nil {
		wait.Sleep(ctx, time.Second)
		oldest := ^uint64(0)
		for _, w := range l.watchers {
			w.verify()
			w.mu.Lock()
			oldest = min(oldest, w.position)
			w.mu.Unlock()
		}
		marks = append(marks, mark{time.Now(), oldest})
		if time.Since(marks[0].at) < kept {
			continue
		}
		for _, history := range l.recorders {
			history.Compact(marks[0].rv)
		}
		marks = marks[1:]
	}
}

func (l *load) startWriters(t *testing.T, p loadConfig) {
	ctx, cancel := context.WithCancel(context.Background())
	l.endWrite = cancel
	for _, w := range l.writers {
		l.writes.Go(func() {
			ticker := time.NewTicker(time.Second * writers / time.Duration(p.writesPerSecond))
			defer ticker.Stop()
			for {
				select {
				case <-ticker.C:
				case <-ctx.Done():
					return
				}
				if err := w.write(context.WithoutCancel(ctx)); err != nil {
					l.failed.Store(&err)
					return
				}
			}
		})
	}
}

func (l *load) stop() {
	l.endWrite()
	l.writes.Wait()
	l.endRead()
	l.reads.Wait()
}

// finish stops the writers, waits until every watcher has caught up, and reports all violations.
func (l *load) finish(t *testing.T) {
	t.Helper()
	l.endLists() // a list may be ahead of the recorded history; the writes below advance it
	l.endWrite()
	l.writes.Wait()
	if err := l.failed.Load(); err != nil {
		t.Fatalf("a writer failed: %v", *err)
	}
	for _, w := range l.writers {
		if err := w.writeAll(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	for _, k := range resources {
		if err := l.recorders[k.plural].Await(l.acknowledged(k), waitTimeout); err != nil {
			t.Fatal(err)
		}
	}
	for _, w := range l.watchers {
		end := l.acknowledged(w.kind)
		wait.Eventually(t, w.String()+" has caught up with the writers", waitTimeout, func() error {
			if outstanding := w.outstanding(end); outstanding > 0 {
				return fmt.Errorf("%d events are missing: %+v", outstanding, w.snapshot())
			}
			return nil
		})
	}
	l.stop()
	l.report(t)
}

// report checks the remaining data and reports all violations.
func (l *load) report(t *testing.T) {
	t.Helper()
	delivered, streams := 0, 0
	for _, w := range l.watchers {
		w.verify()
		for _, fault := range w.violationsSoFar() {
			t.Errorf("%s: %s", w, fault)
		}
		s := w.snapshot()
		delivered, streams = delivered+s.Delivered, streams+s.Streams
	}
	for _, one := range l.listers {
		for _, fault := range one.violations {
			t.Errorf("lists of %s of %s: %s", one.name, one.kind.plural, fault)
		}
		t.Logf("lists of %s of %s: %+v", one.name, one.kind.plural, one.stats)
	}
	t.Logf("%d writes, %d events delivered to %d watchers over %d streams", l.count, delivered, len(l.watchers), streams)
	l.assertAcknowledged(t)
}

// assertAcknowledged asserts that the retained history contains every write that upstream acknowledged.
func (l *load) assertAcknowledged(t *testing.T) {
	t.Helper()
	onEvent := map[uint64]bool{}
	retained := uint64(0)
	for _, history := range l.recorders {
		from, _ := history.Bounds()
		retained = max(retained, from)
		for _, change := range history.Changes(0, ^uint64(0)) {
			onEvent[change.RV] = true
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for rv := range l.acks {
		if rv > retained && !onEvent[rv] {
			t.Errorf("upstream acknowledged a write at %d but sent no event", rv)
		}
	}
}

// delivered returns the total number of events that the watchers received.
func (l *load) delivered() int {
	sum := 0
	for _, w := range l.watchers {
		sum += w.snapshot().Delivered
	}
	return sum
}

// relists returns the total number of 410s that made watchers relist.
func (l *load) relists() int {
	sum := 0
	for _, w := range l.watchers {
		sum += w.snapshot().Relists
	}
	return sum
}

// assertNoRelist asserts that no watcher had to relist.
func (l *load) assertNoRelist(t *testing.T) {
	t.Helper()
	for _, w := range l.watchers {
		if s := w.snapshot(); s.Relists > 0 {
			t.Errorf("%s: relisted %d times, last error: %v", w, s.Relists, s.LastErr)
		}
	}
}

// watchersAt returns the watchers connected to a proxy.
func (l *load) watchersAt(proxy int) []*watcher {
	var all []*watcher
	for _, w := range l.watchers {
		if w.snapshot().Proxy == proxy {
			all = append(all, w)
		}
	}
	return all
}

// brokenStreams returns the watchers' total number of broken streams.
func brokenStreams(watchers []*watcher) int {
	sum := 0
	for _, w := range watchers {
		sum += w.snapshot().Broken
	}
	return sum
}

// minIdleTime returns the time since any of a proxy's watchers last received anything.
func (l *load) minIdleTime(proxy int) time.Duration {
	minimum := time.Hour
	for _, w := range l.watchersAt(proxy) {
		if !w.slow { // a slow reader is still draining old events
			minimum = min(minimum, w.idleTime())
		}
	}
	return minimum
}
