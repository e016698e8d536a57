// A test of a busy machine. It is a job of its own, since it counts failovers, which go on for a while after another
// test's fault.

package faults

import (
	"os/exec"
	"runtime"
	"testing"
	"time"

	"weir.dev/tests/real/internal/wait"
)

// TestLoadAloneCausesNoFailOver saturates every core. A slow machine must not be mistaken for a hung replica.
func TestLoadAloneCausesNoFailOver(t *testing.T) {
	const length = 20 * time.Second
	awaitHealthy(t, fleet)
	l := startLoad(t, plane.Weir.Endpoints, 3, lightLoad)
	before := scrapeFleet(t, fleet)
	for range runtime.NumCPU() {
		spinner := exec.CommandContext(t.Context(), "sh", "-c", "while :; do :; done")
		if err := spinner.Start(); err != nil {
			t.Fatal(err)
		}
		defer func() {
			_ = spinner.Process.Kill()
			_ = spinner.Wait()
		}()
	}
	wait.Sleep(t.Context(), length)
	if grown := scrapeFleet(t, fleet).growth(before); len(grown) > 0 {
		t.Errorf("these counters grew under load alone: %v", grown)
	}
	l.finish(t)
	l.assertNoRelist(t)
}
