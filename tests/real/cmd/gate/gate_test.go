package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func testReport(t *testing.T, s settings) (*report, *strings.Builder) {
	t.Helper()
	out := &strings.Builder{}
	r := newReport(out, s)
	var err error
	if r.expected, err = parseSkips("# comment\nshort suite TestSlow\nexisting nodes TestOwn\n"); err != nil {
		t.Fatal(err)
	}
	return r, out
}

func event(action, test, output string) []byte {
	return fmt.Appendf(nil, `{"Action":%q,"Test":%q,"Output":%q}`, action, test, output)
}

func assertVerdict(t *testing.T, r *report, out *strings.Builder, lastLine string) {
	t.Helper()
	passed := r.finish()
	if passed != strings.Contains(lastLine, " 0 failed") || !strings.HasSuffix(out.String(), "\n"+lastLine+"\n") {
		t.Errorf("passed=%v, want the last line %q:\n%s", passed, lastLine, out)
	}
}

func TestFailureIsPrintedBeforeThePackageEnds(t *testing.T) {
	r, out := testReport(t, settings{})
	events := newGoEvents(r.begin("suite"))
	events.read(event("output", "", "WEIR_SEED=7\n"))
	events.read(event("output", "TestA/case", "got 1, want 2\n"))
	events.read(event("fail", "TestA/case", ""))
	for _, want := range []string{"got 1, want 2", "make test-one JOB=suite TEST=TestA WEIR_SEED=7"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in:\n%s", want, out)
		}
	}
	events.read(event("pass", "TestB", ""))
	events.end(outcome{err: errors.New("exit status 1")})
	assertVerdict(t, r, out, "1 passed, 1 failed")
}

func TestAPassingJobShowsItsRepeatedReads(t *testing.T) {
	r, out := testReport(t, settings{})
	events := newGoEvents(r.begin("suite"))
	events.read(event("output", "TestA", "WEIR_REPEATS=1 [a]\n"))
	events.read(event("output", "TestA", "WEIR_REPEATS=2 [b]\n"))
	events.read(event("pass", "TestA", ""))
	events.end(outcome{})
	if !strings.Contains(out.String(), "1 passed, 2 reads repeated") {
		t.Errorf("the repeats are not shown:\n%s", out)
	}
}

func TestOnlyExpectedSkipsPass(t *testing.T) {
	for _, c := range []struct {
		job, test string
		settings  settings
		want      string
	}{
		{"suite", "TestSlow", settings{}, "1 passed, 0 failed"},
		{"suite", "TestSlow", settings{long: true}, "1 passed, 1 failed"},
		{"suite", "TestSlower", settings{}, "1 passed, 1 failed"},
		{"corpus", "TestSlow", settings{}, "1 passed, 1 failed"},
		{"nodes", "TestOwn", settings{existingCluster: true}, "1 passed, 0 failed"},
		{"nodes", "TestOwn", settings{}, "1 passed, 1 failed"},
	} {
		r, out := testReport(t, c.settings)
		events := newGoEvents(r.begin(c.job))
		events.read(event("pass", "TestA", ""))
		events.read(event("skip", c.test, ""))
		events.end(outcome{})
		assertVerdict(t, r, out, c.want)
		if !strings.Contains(out.String(), c.test) {
			t.Errorf("%s is not named in:\n%s", c.test, out)
		}
	}
}

func TestCrashAfterPassedTestsFails(t *testing.T) {
	r, out := testReport(t, settings{})
	events := newGoEvents(r.begin("suite"))
	events.read(event("pass", "TestA", ""))
	events.read(event("output", "TestB", "panic: test timed out\n"))
	events.end(outcome{err: errors.New("exit status 2")})
	lines := rustLines{progress: r.begin("rust/core")}
	lines.read([]byte("test a ... ok\n"))
	lines.end(outcome{}) // exit code 0 without a summary
	assertVerdict(t, r, out, "2 passed, 2 failed")
	if !strings.Contains(out.String(), "panic: test timed out") {
		t.Errorf("the panic is not shown:\n%s", out)
	}
}

func TestRustResultsAreCounted(t *testing.T) {
	r, out := testReport(t, settings{})
	lines := rustLines{progress: r.begin("rust/core")}
	for line := range strings.Lines("test a::b ... ok\ntest c - should panic ... ok\ntest d ... FAILED\ntest e ... ignored, slow\n" +
		"assertion failed\ntest result: FAILED. 2 passed\n") {
		lines.read([]byte(line))
	}
	lines.end(outcome{err: errors.New("exit status 101")})
	assertVerdict(t, r, out, "2 passed, 2 failed")
	for _, want := range []string{"assertion failed", "make test-one JOB=rust/core TEST=d"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in:\n%s", want, out)
		}
	}
}

func TestRunWithoutATestFails(t *testing.T) {
	r, out := testReport(t, settings{})
	if !(step{name: "build", args: []string{"true"}}).run(t.Context(), settings{}, r) {
		t.Fatal(out)
	}
	assertVerdict(t, r, out, "1 passed, 1 failed")
}

func TestLongerJobsStartFirst(t *testing.T) {
	var order []string
	schedule(t.Context(), []plan{{name: "short", seconds: 1}, {name: "long", seconds: 5}}, 1, func(p plan) { order = append(order, p.name) })
	if want := []string{"long", "short"}; !slices.Equal(order, want) {
		t.Errorf("order %v, want %v", order, want)
	}
}

func TestAJobThatWaitsRunsBesideABusyOne(t *testing.T) {
	started, proceed := make(chan string, 4), make(chan struct{})
	plans := []plan{{name: "a", seconds: 9}, {name: "b", seconds: 8}, {name: "c", seconds: 2, waits: true}, {name: "d", waits: true}}
	go schedule(t.Context(), plans, 2, func(p plan) {
		started <- p.name
		<-proceed
	})
	first := []string{<-started, <-started}
	close(proceed)
	if slices.Sort(first); !slices.Equal(first, []string{"a", "c"}) {
		t.Errorf("%v start first, want a and c", first)
	}
}

func TestAJobThatMustBeAloneEndsBeforeOthersStart(t *testing.T) {
	var order []string
	schedule(t.Context(), []plan{{name: "long", seconds: 5}, {name: "alone", alone: true}}, 2, func(p plan) { order = append(order, p.name) })
	if want := []string{"alone", "long"}; !slices.Equal(order, want) {
		t.Errorf("order %v, want %v", order, want)
	}
}

func TestAJobWithoutItsToolIsSkippedByNameAndFailsInCI(t *testing.T) {
	absent := &tool{name: "a browser", probe: "false", debian: "browser"}
	present := &tool{name: "a shell", probe: "true", pinned: []string{"true"}}
	t.Setenv("WEIR_BIN", "needs no build")
	for isCI, want := range map[bool]string{false: "2 passed, 0 failed, 1 skipped", true: "2 passed, 1 failed"} {
		s := settings{job: "page", ci: isCI}
		r, out := testReport(t, s)
		plans := []plan{
			{name: "page", command: []string{"false"}, needs: []*tool{present, absent}},
			{name: "rest", command: []string{"true"}, needs: []*tool{present}},
		}
		unavailable, ok := prepare(t.Context(), s, r, plans)
		if !ok {
			t.Fatal(out)
		}
		for _, p := range plans {
			p.run(t.Context(), s, r, unavailable)
		}
		assertVerdict(t, r, out, want)
		if !strings.Contains(out.String(), "page needs a browser. To enable it: sudo apt-get install browser") {
			t.Errorf("the job and the remedy are not named:\n%s", out)
		}
	}
}

func TestAJobWhoseFilterMatchesNothingFails(t *testing.T) {
	r, out := testReport(t, settings{})
	lines := rustLines{progress: r.begin("browser")}
	lines.progress.isFiltered = true
	lines.read([]byte("test result: ok. 0 passed\n"))
	lines.end(outcome{})
	assertVerdict(t, r, out, "0 passed, 1 failed")
}

func TestTheRestOfTheGateTakesTheResultsOfMakeTest(t *testing.T) {
	for results, want := range map[string]string{
		"": "0 passed, 1 failed",
		"test a ... ok\ntest result: ok. 1 passed\n":                        "1 passed, 0 failed",
		"test a ... ok\ntest b ... FAILED\ntest result: FAILED. 1 passed\n": "1 passed, 1 failed",
		"test a ... ok\ntest b ... ignored\ntest result: ok. 1 passed\n":    "1 passed, 1 failed",
	} {
		s := settings{afterMakeTest: true, testTarget: t.TempDir()}
		r, out := testReport(t, s)
		if results != "" {
			if err := os.WriteFile(filepath.Join(s.testTarget, "test-results.log"), []byte(results), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		plan{name: "make-test"}.run(t.Context(), s, r, nil)
		assertVerdict(t, r, out, want)
	}
}

func TestCommitsSelectEveryLongJobKnownToTakeAtMostTenMinutes(t *testing.T) {
	isSelected := map[string]bool{}
	for number := range longPlans {
		isSelected[jobByCommit(uint64(number), true)] = true
		if jobByCommit(uint64(number), false) == "whole" {
			t.Error("a machine that may not mount selects the job whole")
		}
	}
	for _, p := range longPlans {
		if isSelected[p.name] != (p.seconds > 0 && p.seconds <= 600) {
			t.Errorf("%s takes %d s; selected: %v", p.name, p.seconds, isSelected[p.name])
		}
	}
}
