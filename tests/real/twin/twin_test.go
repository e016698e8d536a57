// Package twin checks that a fault of the control plane leaves no client worse off with weir. Each client runs once directly,
// behind a load balancer, and once through each weir, in one cluster of two apiservers. README.md has the results.
package twin

import (
	"fmt"
	"os"
	"testing"
	"time"

	"k8s.io/klog/v2"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

const (
	// waitTimeout ends the wait for a step of the test itself. It covers client-go's 45 s for noticing a dead connection.
	waitTimeout = 90 * time.Second
	// recoveryTimeout covers the backoff of 2 min after a mirror has been abandoned twice.
	recoveryTimeout = 3 * time.Minute
	// aftermath is how long the clients go on after all have recovered, so that a late list or failure is seen.
	aftermath = 4 * time.Second
)

func TestMain(m *testing.M) {
	klog.SetLogger(klog.Logger{})
	os.Setenv("WEIR_LOCAL_REPLICAS", "all") // weir's default
	modes.SetParallelism(3)
	os.Exit(m.Run())
}

func TestNoClientIsWorseOff(t *testing.T) {
	pythonAddress := startPython(t)
	for _, f := range faults {
		if f.isQuick || modes.IsLong() {
			t.Run(f.name, func(t *testing.T) {
				t.Parallel()
				runTrial(t, f, pythonAddress)
			})
		}
	}
}

// runTrial injects one fault into a control plane of its own.
func runTrial(t *testing.T, f fault, pythonAddress string) {
	p := startPlane(t, f.user, pythonAddress)
	if f.prepare != nil {
		f.prepare(p)
	}
	routes := startRoutes(p, f)
	runs := startServed(p, routes, kinds)

	injected := time.Now()
	heal := f.inject(p)
	wait.Eventually(t, "the fault takes hold", waitTimeout, func() error {
		wait.Sleep(t.Context(), time.Second/2) // a check opens connections
		return f.check(p)
	})
	held := time.Now()
	runs = append(runs, startRuns(p, routes, kinds, during)...)
	wait.Sleep(t.Context(), f.duration())
	heal()
	healed := time.Now()
	expect(t, "every client recovers", func() error { return checkRecovered(runs, healed) })
	wait.Sleep(t.Context(), aftermath)

	t.Logf("injected at %s, took hold after %s, healed after %s",
		clock(injected), held.Sub(injected).Round(time.Second), healed.Sub(injected).Round(time.Second))
	judge(t, f, runs, period{injected: injected, held: held, healed: healed, end: time.Now()})

	p.stopChanges()
	expect(t, "informers hold equal contents", func() error { return checkContents(runs) })
	for name, fleet := range p.weirs {
		weir := client.New(fleet.Proxies[0].Endpoint(), p.token, "twin/fixture")
		t.Cleanup(weir.Close)
		expect(t, fmt.Sprintf("the mirrors of the %s weir serve", name), func() error { return checkMirrors(t.Context(), weir) })
	}
}

// expect waits until the check passes. After a timeout the trial goes on, so that its other findings are reported too.
func expect(t *testing.T, description string, check func() error) {
	t.Helper()
	err := wait.Within(recoveryTimeout, func() error {
		wait.Sleep(t.Context(), time.Second/4) // a check may send requests
		return check()
	})
	if err != nil {
		t.Errorf("%s: timed out after %s: %v", description, recoveryTimeout, err)
	}
}

// judge compares each client of a weir with its direct twin, and logs a line for each twin.
func judge(t *testing.T, f fault, runs []*run, p period) {
	for twin, others := range twins(runs) {
		theirs := twin.journal.history()
		line := twin.name() + ": directly" + theirs.summary(p)
		for _, r := range others {
			ours := r.journal.history()
			line += fmt.Sprintf("; %s +%s%s", r.route.name, longestDelay(ours, theirs, p).Round(time.Second), ours.summary(p))
			if findings := compare(ours, theirs, p, f.bound(r.route.name), listedDifference(f, r)); len(findings) > 0 {
				t.Errorf("%s is worse off: %v\n%s", r, findings, r.lastExchanges())
			}
		}
		t.Log(line)
	}
}

// clock formats a time as in weir's log.
func clock(at time.Time) string { return at.UTC().Format("15:04:05.000") }
