// Running the specs and reporting their results.

package e2e

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// specList has one line per spec: "always" or "long", a tab, and the spec's full name.
//
//go:embed specs.txt
var specList string

// lanes is the number of concurrent e2e processes. [Serial] specs run afterwards in a single process.
const lanes = 4

// processTimeout is the timeout for one e2e process.
const processTimeout = 20 * time.Minute

// specs returns the names of this run's parallel and serial specs.
func specs(t testing.TB) (parallel, serial []string) {
	t.Helper()
	for _, line := range strings.Split(specList, "\n") {
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		when, name, found := strings.Cut(line, "\t")
		if !found || !slices.Contains([]string{"always", "long"}, when) {
			t.Fatalf("specs.txt: %q", line)
		}
		switch {
		case when != "always" && !modes.IsLong():
		case strings.Contains(name, "[Serial]"):
			serial = append(serial, name)
		default:
			parallel = append(parallel, name)
		}
	}
	return parallel, serial
}

// result is one spec's entry in ginkgo's JSON report.
type result struct {
	Containers []string `json:"ContainerHierarchyTexts"`
	Leaf       string   `json:"LeafNodeText"`
	State      string
	RunTime    time.Duration
	Failure    struct{ Message string }
	Output     string `json:"CapturedGinkgoWriterOutput"`
}

func (r result) name() string { return strings.Join(append(r.Containers, r.Leaf), " ") }

// TestSpecs runs all specs and then reports each as a subtest.
func TestSpecs(t *testing.T) {
	parallel, serial := specs(t)
	results := map[string]result{}
	var guard sync.Mutex
	take := func(lane string, names []string) {
		of := runSpecs(t, lane, names)
		guard.Lock()
		defer guard.Unlock()
		for _, r := range of {
			results[r.name()] = r
		}
	}
	var working sync.WaitGroup
	for lane, names := range distribute(parallel) {
		working.Go(func() { take(fmt.Sprint("beside-", lane), names) })
	}
	working.Wait()
	take("alone", serial)
	for _, name := range append(parallel, serial...) {
		t.Run(name, func(t *testing.T) { results[name].verify(t) })
	}
}

// distribute distributes the specs over the lanes. The first spec gets its own, because it takes longest.
// In long mode it waits more than five minutes for a compaction.
func distribute(names []string) [lanes][]string {
	of := [lanes][]string{names[:1]}
	for i, name := range names[1:] {
		lane := 1 + i%(lanes-1)
		of[lane] = append(of[lane], name)
	}
	return of
}

// verify fails the test unless the spec passed.
func (r result) verify(t *testing.T) {
	if r.State == "" {
		t.Fatal("there is no such spec")
	}
	if t.Logf("%s after %.1f s", r.State, r.RunTime.Seconds()); r.State != "passed" {
		t.Fatalf("%s\n%s", r.Failure.Message, r.Output)
	}
}

// runSpecs runs the named specs and returns their results from ginkgo's report, which also records failures.
func runSpecs(t testing.TB, lane string, names []string) []result {
	t.Helper()
	if len(names) == 0 {
		return nil
	}
	kubeconfig, err := plane.WriteKubeconfig(lane, plane.Weir.Endpoint(0), cluster.AdminToken)
	if err != nil {
		t.Error(err)
		return nil
	}
	report := filepath.Join(plane.Dir, lane+".json")
	command := exec.CommandContext(t.Context(), plane.Program("e2e"),
		"--kubeconfig", kubeconfig, "--provider", "skeleton",
		"--num-nodes", "0", "--allowed-not-ready-nodes", "-1", // no pod is run
		"--delete-namespace-on-failure",
		"--ginkgo.focus", focus(names), "--ginkgo.timeout", processTimeout.String(),
		"--ginkgo.no-color", "--ginkgo.silence-skips", "--ginkgo.json-report", report)
	command.Dir = plane.Dir
	output, failed := command.CombinedOutput()
	raw, err := os.ReadFile(report)
	if err != nil {
		t.Errorf("%s: %v, %v\n%s", lane, failed, err, output)
		return nil
	}
	var suites []struct{ SpecReports []result }
	if err := json.Unmarshal(raw, &suites); err != nil {
		t.Errorf("%s: %v", report, err)
		return nil
	}
	var results []result
	for _, suite := range suites {
		for _, r := range suite.SpecReports { // the report also lists unselected specs, as skipped
			if slices.Contains(names, r.name()) {
				results = append(results, r)
			}
		}
	}
	return results
}

// focus returns a regular expression that matches exactly these specs.
func focus(names []string) string {
	var all []string
	for _, name := range names {
		all = append(all, regexp.QuoteMeta(name))
	}
	return " (" + strings.Join(all, "|") + ")$"
}
