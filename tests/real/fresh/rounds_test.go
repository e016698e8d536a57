// Tests of read-after-write consistency.

package fresh

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// freshnessTest repeats one upstream write followed immediately by concurrent reads on all weir endpoints.
type freshnessTest struct {
	writer      *sequentialWriter
	number      int
	reads       []readMethod
	concurrency int // concurrent reads per endpoint
	clients     []*client.Client
	// isCut is set while upstream connections are being cut. A read that is passed through may then fail.
	isCut bool

	mu         sync.Mutex
	violations []string
	requests   int
	rejected   int
	bySource   map[string]int
}

func newFreshnessTest(t testing.TB, l *sequentialWriter, number int, all []readMethod) *freshnessTest {
	r := &freshnessTest{writer: l, number: number, reads: all, concurrency: min(4, len(all)), bySource: map[string]int{}}
	for _, endpoint := range endpoints() {
		r.clients = append(r.clients, weirClient(t, endpoint, "reader"))
	}
	return r
}

// run runs all rounds.
func (r *freshnessTest) run(t testing.TB) {
	t.Helper()
	startTime := time.Now()
	for round := range r.number {
		if err := r.writer.step(t.Context()); err != nil {
			t.Error(err)
			return
		}
		var group sync.WaitGroup
		for index, c := range r.clients {
			for i := range r.concurrency {
				group.Go(func() { r.read(t, c, r.reads[(round+index+i)%len(r.reads)], round) })
			}
		}
		group.Wait()
	}
	t.Logf("%s: %d responses in %d rounds, %.1f s, %d violations; sources %v", r.writer.kind.plural, r.requests, r.number,
		time.Since(startTime).Seconds(), len(r.violations), r.bySource)
}

func (r *freshnessTest) read(t testing.TB, c *client.Client, method readMethod, round int) {
	got, rejected, err := method.readWithRetry(t.Context(), c, r.writer)
	for r.isCut && rejected < 3 && wasCut(got, err) {
		wait.Sleep(t.Context(), time.Second) // its Retry-After
		got, _, err = method.readWithRetry(t.Context(), c, r.writer)
		rejected++
	}
	if err == nil {
		err = r.writer.verify(got, method.want(r.writer))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.requests++
	r.rejected += rejected
	r.bySource[got.source]++
	if err != nil {
		r.violations = append(r.violations, fmt.Sprintf("%s, round %d, %s, by %q: %v", r.writer.kind.plural, round, method.name, got.source, err))
	}
}

// wasCut reports whether a read that was passed through lost its upstream connection, before or during the response.
func wasCut(got readResult, err error) bool {
	if err == nil {
		return false
	}
	hasEnded := errors.Is(err, io.EOF) || strings.Contains(err.Error(), "INTERNAL_ERROR")
	return hasEnded && strings.HasPrefix(got.source, "passed") || strings.Contains(err.Error(), "kube-apiserver cannot be reached")
}

// assertFresh asserts that no response was wrong and that at most 2% needed a retry, or 20% amid cuts.
func (r *freshnessTest) assertFresh(t testing.TB) {
	t.Helper()
	const maximum = 5
	oneIn := 50
	if r.isCut {
		oneIn = 5 // one cut hits every read in flight
	}
	if r.rejected*oneIn > r.requests {
		t.Errorf("%s: %d of %d reads needed a retry", r.writer.kind.plural, r.rejected, r.requests)
	}
	for _, fault := range r.violations[:min(maximum, len(r.violations))] {
		t.Error(fault)
	}
	if len(r.violations) > maximum {
		t.Errorf("and %d more", len(r.violations)-maximum)
	}
}

// assertProved asserts that mirrors served at least a tenth of the responses despite upstream's lag.
// Forwarded responses are trivially fresh.
func (r *freshnessTest) assertProved(t testing.TB) {
	t.Helper()
	proved := r.bySource["mirror; revision"] + r.bySource["mirror; comparison"] + r.bySource["mirror; catch-up"]
	if !modes.IsPlain() && proved*10 < r.requests {
		t.Errorf("%s: only %d of %d responses were proved fresh: %v", r.writer.kind.plural, proved, r.requests, r.bySource)
	}
}

// newSequentialWriters makes a writer for each resource, mirrored and fed from instance A.
func newSequentialWriters(t testing.TB, seed uint64, kinds ...resource) []*sequentialWriter {
	t.Helper()
	var all []*sequentialWriter
	for i, k := range kinds {
		l := newSequentialWriter(t, k, rand.New(rand.NewPCG(seed, uint64(i+1))))
		all = append(all, l)
		mirrorEverywhere(t, k, 0)
	}
	if !modes.IsPlain() {
		feedFromA(t, kinds...)
	}
	return all
}

// runAll runs the rounds of several writers concurrently.
func runAll(t testing.TB, all []*freshnessTest) {
	var group sync.WaitGroup
	for _, r := range all {
		group.Go(func() { r.run(t) })
	}
	group.Wait()
	for _, r := range all {
		r.assertFresh(t)
	}
}

// assertFeedsReadFromA asserts that the feeds read from the lagging instance. A feed sends its probes to the
// instance that it watches.
func assertFeedsReadFromA(t testing.TB, since time.Time, kinds ...resource) {
	t.Helper()
	for _, k := range kinds {
		requested := map[string]int{}
		for _, s := range spansFrom(spans(t, audit.Filter{Since: since, Resource: k.plural}), audit.Feed) {
			requested[s.Instance]++
		}
		t.Logf("%s: feed requests: %v", k.plural, requested)
		if requested[plane.A.Name] <= requested[plane.B.Name] {
			t.Errorf("%s: the feeds did not read from the lagging instance: %v", k.plural, requested)
		}
	}
}

// TestCS01_BW03_ReadsIncludeAcknowledgedWrites writes to one busy and two quiet resources while the feeds'
// apiserver lags.
func TestCS01_BW03_ReadsIncludeAcknowledgedWrites(t *testing.T) {
	quietRounds, busyRounds := modes.Pick(30, 300), modes.Pick(60, 600) // quietRounds is per resource
	seed := modes.Seed()
	all := newSequentialWriters(t, seed, configMaps, serviceAccounts, gauges)
	since := time.Now()
	others := startBackgroundWriter(t, gauges)
	runWithFaults(t, lagging, seed, func() {
		created := []*freshnessTest{
			newFreshnessTest(t, all[0], quietRounds, consistentReads),
			newFreshnessTest(t, all[1], quietRounds, slices.Concat(consistentReads, protobufReads)),
			newFreshnessTest(t, all[2], busyRounds, consistentReads),
		}
		runAll(t, created)
		for _, r := range created {
			r.assertProved(t)
		}
	})
	others.assertBusy(t)
	if !modes.IsPlain() {
		assertFeedsReadFromA(t, since, configMaps, serviceAccounts, gauges)
	}
}

// TestCS01_ReadsAreFreshBehindLoadBalancer repeats that test with connections moving between
// instances, and with an instance that is frozen half of the time.
func TestCS01_ReadsAreFreshBehindLoadBalancer(t *testing.T) {
	for name, w := range map[string]faultProfile{"balanced": balanced, "frozen": frozen} {
		t.Run(name, func(t *testing.T) {
			const few = 100
			seed := modes.Seed()
			all := newSequentialWriters(t, seed, configMaps, gauges)
			startBackgroundWriter(t, gauges)
			runWithFaults(t, w, seed, func() {
				created := []*freshnessTest{newFreshnessTest(t, all[0], few, consistentReads), newFreshnessTest(t, all[1], few, consistentReads)}
				for _, r := range created {
					r.isCut = name == "balanced"
				}
				runAll(t, created)
				for _, r := range created {
					r.assertProved(t)
				}
			})
		})
	}
}

// TestStaleReadsAreDetected checks that resourceVersion=0 reads do come back stale. Otherwise the other
// tests would prove nothing.
func TestStaleReadsAreDetected(t *testing.T) {
	skipInPlainMode(t)
	all := newSequentialWriters(t, modes.Seed(), configMaps)
	plane.A.EtcdRelay.Delay(maxLag)
	defer plane.A.EtcdRelay.Delay(0)
	const few = 10
	r := newFreshnessTest(t, all[0], few, staleReads)
	for n, c := range r.clients {
		r.clients[n] = c.WithRepeats(client.SlowReview)
	}
	r.run(t)
	if len(r.violations) == 0 {
		t.Errorf("none of %d resourceVersion=0 reads from a lagging instance was stale", r.requests)
	}
	if targets := slices.Collect(maps.Keys(r.bySource)); !slices.Equal(targets, []string{"mirror"}) {
		t.Errorf("answered by %v, want the mirror alone", targets)
	}
}
