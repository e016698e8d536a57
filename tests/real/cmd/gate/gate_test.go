package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
)

func testReport(t *testing.T, s settings) (*report, *strings.Builder) {
	t.Helper()
	out := &strings.Builder{}
	r := newReport(out, s)
	var err error
	if r.expected, err = parseSkips("# comment\nshort suite TestSlow\n"); err != nil {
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
	if passed != strings.HasSuffix(lastLine, " 0 failed") || !strings.HasSuffix(out.String(), "\n"+lastLine+"\n") {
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

func TestOnlyExpectedSkipsPass(t *testing.T) {
	for _, c := range []struct {
		job, test string
		long      bool
		want      string
	}{
		{"suite", "TestSlow", false, "1 passed, 0 failed"},
		{"suite", "TestSlow", true, "1 passed, 1 failed"},
		{"suite", "TestSlower", false, "1 passed, 1 failed"},
		{"corpus", "TestSlow", false, "1 passed, 1 failed"},
	} {
		r, out := testReport(t, settings{long: c.long})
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

func TestLongJobsStartFirstAndExclusiveJobsLast(t *testing.T) {
	var mu sync.Mutex
	var order []string
	recorded := func(name string, seconds int, exclusive bool) job {
		return job{name: name, seconds: seconds, exclusive: exclusive, run: func(context.Context, *report) {
			mu.Lock()
			defer mu.Unlock()
			order = append(order, name)
		}}
	}
	schedule(t.Context(), []job{recorded("alone", 9, true), recorded("short", 1, false), recorded("long", 5, false)}, 1, nil)
	if want := []string{"long", "short", "alone"}; !slices.Equal(order, want) {
		t.Errorf("order %v, want %v", order, want)
	}
}
