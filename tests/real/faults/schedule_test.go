// Tests with a random fault schedule.

package faults

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// schedule returns a sequence of n faults: every type once, and then types by weight. They run one at a time,
// so that a replica is always available.
func schedule(random *rand.Rand, injections []injection, n int) []injection {
	var all []injection
	sequence := slices.Clone(injections)
	random.Shuffle(len(sequence), func(i, j int) { sequence[i], sequence[j] = sequence[j], sequence[i] })
	for len(all) < n {
		if len(sequence) == 0 {
			for _, one := range injections {
				for range one.weight {
					sequence = append(sequence, one)
				}
			}
			random.Shuffle(len(sequence), func(i, j int) { sequence[i], sequence[j] = sequence[j], sequence[i] })
		}
		all, sequence = append(all, sequence[0]), sequence[1:]
	}
	return all
}

// gateInjections are the faults of the gate: one kill, freeze, cut and delay.
var gateInjections = []string{"feed killed", "node frozen", "session cut", "upstream late"}

// longModeFaults is the length of a schedule in the long mode.
const longModeFaults = 50

// TestRF03_RandomFaultsDoNotAffectClients injects a sequence of faults during writes. No client may see lost,
// duplicated or inconsistent data, and no watcher may have to relist. WEIR_SEED reproduces a schedule, and
// WEIR_FAULTS sets its length.
func TestRF03_RandomFaultsDoNotAffectClients(t *testing.T) {
	seed := modes.Seed()
	kinds, p := injections, lightLoad
	p.returnsHome = true
	if modes.IsLong() {
		p.writesPerSecond, p.watchersOfEach = 50, 3
	} else {
		kinds = slices.DeleteFunc(slices.Clone(kinds), func(i injection) bool { return !slices.Contains(gateInjections, i.name) })
	}
	n := modes.Count(t, "WEIR_FAULTS", len(kinds), longModeFaults)
	t.Logf("%d faults", n)
	random := rand.New(rand.NewPCG(seed, 0))
	awaitHealthy(t, fleet)
	l := startLoad(t, plane.Weir.Endpoints, seed, p)
	awaitReadPaths(t)
	missed := 0
	for i, one := range schedule(random, kinds, n) {
		relists := l.relists()
		startTime := time.Now()
		in := &incident{t.Context(), l, random, scrapeFleet(t, fleet)}
		description, err := one.inject(in)
		if errors.Is(err, errMissed) {
			missed++
			t.Logf("fault %d, %s (%s): %v", i, one.name, description, err)
		} else if err != nil {
			t.Fatalf("fault %d, %s (%s): %v", i, one.name, description, err)
		}
		injected := time.Since(startTime)
		wait.Eventually(t, fmt.Sprintf("the fleet is healthy after fault %d, %s (%s)", i, one.name, description), recoveryTimeout, func() error {
			return checkHealthy(t.Context(), fleet)
		})
		t.Logf("fault %d, %s (%s): lasted %.1f s, recovered in %.1f s, %v", i, one.name, description, injected.Seconds(),
			time.Since(startTime).Seconds()-injected.Seconds(), scrapeFleet(t, fleet).growth(in.before))
		if after := l.relists(); after > relists {
			t.Errorf("fault %d, %s (%s): %d clients had to relist", i, one.name, description, after-relists)
		}
	}
	l.finish(t)
	l.assertNoRelist(t)
	if missed > 1+n/10 {
		t.Errorf("%d of %d faults had no observable effect", missed, n)
	}
}
