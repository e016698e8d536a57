// Package mutations shows that the suite can fail, by running its tests against a server with one injected fault
// at a time.
package mutations

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// detectedBy maps each fault to the test that must detect it.
var detectedBy = map[string]string{
	"drop":           "TestWR13",
	"repeat":         "TestWR13",
	"early bookmark": "TestBW08",
	"short list":     "TestEN01",
	"stale list":     "TestListsFollow",
	"whole shards":   "TestSH01_ShardedPages",
	"bare deletion":  "TestSE02",
	"late end":       "TestBW01",
}

// TestEachFaultIsDetected starts a control plane per fault, so it runs only in long mode.
func TestEachFaultIsDetected(t *testing.T) {
	modes.SkipUnlessLong(t)
	for fault := range cluster.Faults {
		t.Run(fault, func(t *testing.T) {
			scenario, known := detectedBy[fault]
			if !known {
				t.Fatal("no test is listed as detecting it")
			}
			expectDetected(t, fault, "../suite", scenario)
		})
	}
}

// TestClientsDetectDroppedEvents checks that package clients detects dropped events.
func TestClientsDetectDroppedEvents(t *testing.T) {
	modes.SkipUnlessLong(t)
	expectDetected(t, "drop", "../unmodified", "TestRF03_KubeRsLists")
}

func expectDetected(t *testing.T, fault, directory, scenario string) {
	t.Helper()
	command := exec.CommandContext(t.Context(), "go", "test", directory, "-count=1", "-run", scenario)
	command.Env = append(os.Environ(), "WEIR_PLAIN=1", "WEIR_FAULT="+fault)
	out, err := command.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "--- FAIL: "+scenario) {
		t.Errorf("%s did not detect the fault:\n%s", scenario, out)
	}
}
