// Tests of read-after-write consistency.

package fresh

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/audit"
	"weir.dev/tests/real/client"
	"weir.dev/tests/real/modes"
	"weir.dev/tests/real/wait"
)

// rounds repeats one upstream write followed immediately by concurrent reads on all weir endpoints.
type rounds struct {
	lane     *lane
	number   int
	readings []reading
	atOnce   int // concurrent reads per endpoint
	clients  []*client.Client
	// isCut is set while upstream connections are being cut. A read that is passed through may then get 503.
	isCut bool

	mu      sync.Mutex
	faults  []string
	asked   int
	refused int
	by      map[string]int
}

func newRounds(t testing.TB, l *lane, number int, all []reading) *rounds {
	r := &rounds{lane: l, number: number, readings: all, atOnce: min(4, len(all)), by: map[string]int{}}
	for _, endpoint := range endpoints() {
		r.clients = append(r.clients, caller(t, endpoint, "reader"))
	}
	return r
}

// run runs all rounds.
func (r *rounds) run(t testing.TB) {
	t.Helper()
	began := time.Now()
	for round := range r.number {
		if err := r.lane.step(t.Context()); err != nil {
			t.Error(err)
			return
		}
		var group sync.WaitGroup
		for place, c := range r.clients {
			for i := range r.atOnce {
				group.Go(func() { r.ask(t, c, r.readings[(round+place+i)%len(r.readings)], round) })
			}
		}
		group.Wait()
	}
	t.Logf("%s: %d answers in %d rounds, %.1f s, %d faults; by %v", r.lane.kind.plural, r.asked, r.number,
		time.Since(began).Seconds(), len(r.faults), r.by)
}

func (r *rounds) ask(t testing.TB, c *client.Client, how reading, round int) {
	got, refused, err := how.again(t.Context(), c, r.lane)
	if r.isCut && err != nil && strings.Contains(err.Error(), "kube-apiserver cannot be reached") {
		wait.Sleep(t.Context(), time.Second) // its Retry-After
		got, _, err = how.again(t.Context(), c, r.lane)
		refused++
	}
	if err == nil {
		err = r.lane.judge(got, how.want(r.lane))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.asked++
	r.refused += refused
	r.by[got.by]++
	if err != nil {
		r.faults = append(r.faults, fmt.Sprintf("%s, round %d, %s, by %q: %v", r.lane.kind.plural, round, how.name, got.by, err))
	}
}

// assertFresh asserts that no response was wrong and that at most 2% needed a retry, or 20% amid cuts.
func (r *rounds) assertFresh(t testing.TB) {
	t.Helper()
	const most = 5
	oneIn := 50
	if r.isCut {
		oneIn = 5 // one cut hits every read in flight
	}
	if r.refused*oneIn > r.asked {
		t.Errorf("%s: %d of %d answers were refusals first", r.lane.kind.plural, r.refused, r.asked)
	}
	for _, fault := range r.faults[:min(most, len(r.faults))] {
		t.Error(fault)
	}
	if len(r.faults) > most {
		t.Errorf("and %d more", len(r.faults)-most)
	}
}

// assertProved asserts that mirrors served at least a tenth of the responses despite upstream's lag.
// Forwarded responses are trivially fresh.
func (r *rounds) assertProved(t testing.TB) {
	t.Helper()
	proved := r.by["mirror; revision"] + r.by["mirror; comparison"] + r.by["mirror; catch-up"]
	if !modes.IsPlain() && proved*10 < r.asked {
		t.Errorf("%s: only %d of %d answers were proved: %v", r.lane.kind.plural, proved, r.asked, r.by)
	}
}

// length returns n, or ten times n in long mode.
func length(n int) int {
	if modes.IsLong() {
		return 10 * n
	}
	return n
}

// lanes makes a lane of each kind, mirrored and fed from instance A.
func lanes(t testing.TB, seed uint64, kinds ...kind) []*lane {
	t.Helper()
	t.Logf("seed %d", seed)
	var all []*lane
	for i, k := range kinds {
		l := newLane(t, k, rand.New(rand.NewPCG(seed, uint64(i+1))))
		all = append(all, l)
		mirrorEverywhere(t, k, 0)
	}
	if !modes.IsPlain() {
		feedFromA(t, kinds...)
	}
	return all
}

// runAll runs the rounds of several lanes concurrently.
func runAll(t testing.TB, all []*rounds) {
	var group sync.WaitGroup
	for _, r := range all {
		group.Go(func() { r.run(t) })
	}
	group.Wait()
	for _, r := range all {
		r.assertFresh(t)
	}
}

// assertAskedOfA asserts that the feeds read from the lagging instance. A feed sends its probes to the
// instance that it watches.
func assertAskedOfA(t testing.TB, since time.Time, kinds ...kind) {
	t.Helper()
	for _, k := range kinds {
		asked := map[string]int{}
		for _, s := range of(spans(t, audit.Filter{Since: since, Resource: k.plural}), audit.Feed) {
			asked[s.Instance]++
		}
		t.Logf("%s: asked by feeds: %v", k.plural, asked)
		if asked[plane.A.Name] <= asked[plane.B.Name] {
			t.Errorf("%s: the instance that was late was not the one that was read from: %v", k.plural, asked)
		}
	}
}

func newSeed() uint64 { return uint64(time.Now().UnixNano()) }

// TestCS01_BW03_AnswersHoldWhatWasAcknowledged writes to one busy and two quiet resources while the feeds'
// apiserver lags.
func TestCS01_BW03_AnswersHoldWhatWasAcknowledged(t *testing.T) {
	if !modes.IsLong() { // in long mode it would still be running when the quiet test cuts connections
		t.Parallel()
	}
	quietRounds, busyRounds := 50, 100 // quietRounds is per resource
	if modes.IsLong() {
		quietRounds, busyRounds = 200, 200
	}
	seed := newSeed()
	all := lanes(t, seed, configMaps, serviceAccounts, gauges)
	since := time.Now()
	others := gather(t, gauges)
	under(t, lagging, seed, func() {
		made := []*rounds{
			newRounds(t, all[0], length(quietRounds), readings),
			newRounds(t, all[1], length(quietRounds), slices.Concat(readings, protobufReadings)),
			newRounds(t, all[2], length(busyRounds), readings),
		}
		runAll(t, made)
		for _, r := range made {
			r.assertProved(t)
		}
	})
	others.assertBusy(t)
	if !modes.IsPlain() {
		assertAskedOfA(t, since, configMaps, serviceAccounts, gauges)
	}
}

// TestCS01_AnswersAreFreshWhateverIsBehindTheAddress repeats that test with connections moving between
// instances, and with an instance that is frozen half of the time.
func TestCS01_AnswersAreFreshWhateverIsBehindTheAddress(t *testing.T) {
	for name, w := range map[string]weather{"balanced": balanced, "frozen": frozen} {
		t.Run(name, func(t *testing.T) {
			few := modes.Pick(20, 40)
			seed := newSeed()
			all := lanes(t, seed, configMaps, gauges)
			gather(t, gauges)
			under(t, w, seed, func() {
				made := []*rounds{newRounds(t, all[0], length(few), readings), newRounds(t, all[1], length(few), readings)}
				for _, r := range made {
					r.isCut = name == "balanced"
				}
				runAll(t, made)
				for _, r := range made {
					r.assertProved(t)
				}
			})
		})
	}
}

// TestStaleAnswersAreNoticed checks that resourceVersion=0 reads do come back stale. Otherwise the other
// tests would prove nothing.
func TestStaleAnswersAreNoticed(t *testing.T) {
	judgesWeirItself(t)
	all := lanes(t, newSeed(), configMaps)
	plane.A.EtcdRelay.Delay(mostLag)
	defer plane.A.EtcdRelay.Delay(0)
	const few = 10
	r := newRounds(t, all[0], few, staleReadings)
	r.run(t)
	if len(r.faults) == 0 {
		t.Errorf("of %d answers at any revision, behind an instance that is late, none was stale", r.asked)
	}
	if places := slices.Collect(maps.Keys(r.by)); !slices.Equal(places, []string{"mirror"}) {
		t.Errorf("answered by %v, want the mirror alone", places)
	}
}
