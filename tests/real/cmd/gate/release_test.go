// Tests `make test-release` with fake jobs, and keeps the steps of a release in step with the long jobs.

package main

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestAReleaseRunsTheJobsThatCINeverSelects(t *testing.T) {
	page, err := os.ReadFile("../../../../CONTRIBUTING.md")
	if err != nil {
		t.Fatal(err)
	}
	_, steps, _ := strings.Cut(string(page), "\n## Releasing\n")
	steps, _, _ = strings.Cut(steps, "\n## ")

	runsInCI := map[string]bool{}
	for number := range uint64(len(longPlans)) {
		runsInCI[jobByCommit(number, true)] = true
	}
	for _, p := range longPlans {
		if !runsInCI[p.name] && !strings.Contains(steps, "`"+p.name+"`") {
			t.Errorf("CI never selects the job %s, so add it to the table in the steps of a release in CONTRIBUTING.md", p.name)
		}
	}
}

// fakeRelease is a repository and a ledger, with the jobs a, b and c.
type fakeRelease struct {
	t      *testing.T
	root   string
	ledger string
	plans  []plan
	// results has the jobs that do not pass.
	results map[string]result
	// duringJob is given the function that interrupts the run.
	duringJob func(job string, interrupt func())

	// The output and the error of the last run.
	output string
	err    error
}

func newFakeRelease(t *testing.T) *fakeRelease {
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	f := &fakeRelease{
		t: t, root: t.TempDir(), ledger: filepath.Join(t.TempDir(), "new/ledger"), plans: []plan{{name: "a"}, {name: "b"}, {name: "c"}},
		duringJob: func(string, func()) {},
	}
	f.sh("git init --quiet")
	f.commit()
	return f
}

func (f *fakeRelease) sh(script string) string {
	f.t.Helper()
	shell := exec.Command("sh", "-ec", script)
	shell.Dir = f.root
	out, err := shell.CombinedOutput()
	if err != nil {
		f.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// commit returns the short hash of a new commit.
func (f *fakeRelease) commit() string {
	return f.sh("git -c user.name=test -c user.email=test@example.com commit --quiet --allow-empty -m change; git rev-parse HEAD")[:8]
}

// assertRuns starts a run with the choices in r, and compares the jobs that it ran.
func (f *fakeRelease) assertRuns(r releaseRun, want string) {
	f.t.Helper()
	ctx, interrupt := context.WithCancel(f.t.Context())
	defer interrupt()
	var out strings.Builder
	var ran []string
	r.root, r.plans, r.out = f.root, f.plans, &out
	r.runJob = func(_ context.Context, job string) result {
		ran = append(ran, job)
		f.duringJob(job, interrupt)
		return cmp.Or(f.results[job], passed)
	}
	if r.ledger, f.err = openLedger(f.ledger); f.err == nil {
		f.err = r.run(ctx)
	}
	f.output = out.String()
	if got := strings.Join(ran, " "); got != want {
		f.t.Fatalf("ran %q, want %q: %v\n%s", got, want, f.err, f.output)
	}
}

// assertEnd checks the error of the last run, which is empty for success, and that lines of its output begin with the rows.
func (f *fakeRelease) assertEnd(message string, rows ...string) {
	f.t.Helper()
	if (f.err == nil) != (message == "") || f.err != nil && !strings.Contains(f.err.Error(), message) {
		f.t.Errorf("the error is %v, want %q", f.err, message)
	}
	for _, row := range rows {
		begins := func(line string) bool { return strings.HasPrefix(strings.Join(strings.Fields(line), " "), row) }
		if !slices.ContainsFunc(strings.Split(f.output, "\n"), begins) {
			f.t.Errorf("no row %q in:\n%s", row, f.output)
		}
	}
}

func TestOnlyTheJobsThatACommitHasNotPassedRun(t *testing.T) {
	f := newFakeRelease(t)
	commit := f.commit()
	f.results = map[string]result{"a": failed, "c": skipped}
	f.assertRuns(releaseRun{}, "a b c")
	f.assertEnd("2 of 3 long jobs have not passed", "a failed "+commit, "b passed "+commit, "c skipped "+commit)

	f.results = nil
	f.assertRuns(releaseRun{}, "c a")
	f.assertEnd("", "a passed in run 2 "+commit, "3 passed on this commit, 0 carried over, 0 not passed")
	f.assertRuns(releaseRun{}, "")
	f.assertEnd("")

	f.commit()
	f.assertRuns(releaseRun{}, "a b c")
}

func TestTheJobsThatCINeverSelectsRunFirst(t *testing.T) {
	f := newFakeRelease(t)
	f.plans[0].seconds = byCommitSeconds
	f.assertRuns(releaseRun{}, "b c a")
}

func TestARunOfSomeJobsStillListsAll(t *testing.T) {
	f := newFakeRelease(t)
	f.assertRuns(releaseRun{only: []string{noJob}}, "")
	f.assertEnd("3 of 3", "a pending - -")
	f.assertRuns(releaseRun{only: []string{"b"}}, "b")
	f.assertEnd("2 of 3", "a pending", "b passed", "c pending")
}

func TestAnInterruptedJobHasNoResult(t *testing.T) {
	f := newFakeRelease(t)
	f.duringJob = func(job string, interrupt func()) {
		if job == "b" {
			interrupt()
		}
	}
	f.assertRuns(releaseRun{}, "a b")
	f.assertEnd("interrupted", "a passed", "b pending", "c pending")
}

func TestOnlyACleanTreeGetsResults(t *testing.T) {
	f := newFakeRelease(t)
	f.duringJob = func(string, func()) { f.commit() }
	f.assertRuns(releaseRun{}, "a")
	f.assertEnd("the checkout has moved", "a pending")

	f.duringJob = func(string, func()) { f.sh("touch new.rs") }
	f.assertRuns(releaseRun{}, "a")
	f.assertEnd("the result of a does not count", "a pending")
	f.assertRuns(releaseRun{}, "")
	f.assertEnd("new.rs")
}

func TestACarriedPassNamesTheCommitThatItRanOn(t *testing.T) {
	f := newFakeRelease(t)
	first := f.commit()
	f.results = map[string]result{"c": failed}
	f.assertRuns(releaseRun{}, "a b c")

	second := f.commit()
	f.results = nil
	afterFix := releaseRun{since: first, repeat: []string{"b"}}
	f.assertRuns(afterFix, "b c")
	f.assertEnd("", "a passed, carried over "+first, "b passed "+second, "2 passed on this commit, 1 carried over")
	f.assertRuns(afterFix, "")
	f.assertRuns(releaseRun{}, "")

	third := f.commit()
	f.assertRuns(releaseRun{since: "HEAD~", repeat: []string{noJob}}, "")
	f.assertEnd("", "a passed, carried over "+first, "b passed, carried over "+second)

	f.results = map[string]result{"a": failed}
	f.assertRuns(releaseRun{repeat: []string{"a"}}, "a")
	f.assertRuns(releaseRun{since: second, repeat: []string{noJob}, only: []string{noJob}}, "")
	f.assertEnd("1 of 3", "a failed "+third)
}

func TestAMistakeRunsNoJob(t *testing.T) {
	f := newFakeRelease(t)
	f.commit()
	later := f.commit()
	f.assertRuns(releaseRun{}, "a b c")
	f.sh("git checkout --quiet HEAD~")
	none := []string{noJob}
	for message, r := range map[string]releaseRun{
		`no job is named "d"`:        {only: []string{"d"}},
		`no job is named "e"`:        {since: "HEAD~", repeat: []string{"e"}},
		"SINCE needs REPEAT":         {since: "HEAD~"},
		"has no result":              {since: "HEAD~", repeat: none},
		"SINCE=typo is no ancestor":  {since: "typo", repeat: none},
		later + " is no ancestor of": {since: later, repeat: none},
	} {
		f.assertRuns(r, "")
		f.assertEnd(message)
	}
	f.sh("printf cut >> '" + f.ledger + "'")
	f.assertRuns(releaseRun{}, "")
	f.assertEnd("is damaged")
}

func TestAJobThatLacksAToolHasNotPassed(t *testing.T) {
	for ci, want := range map[bool]result{false: skipped, true: failed} {
		r, _ := testReport(t, settings{long: true, ci: ci})
		plan{name: "a", needs: []*tool{skopeo}}.run(t.Context(), r.settings, r, map[*tool]bool{skopeo: true})
		if got := resultOf(r); got != want {
			t.Errorf("with ci=%v the result is %s, want %s", ci, got, want)
		}
	}
}

func TestAnotherBinaryEarnsNoPass(t *testing.T) {
	if err := checkEnvironment([]string{"WEIR_LONG=1", "WEIR_TOOLS=/tools", "WEIR_SEED=", "HOME=/home"}); err != nil {
		t.Error(err)
	}
	if checkEnvironment([]string{"WEIR_BIN=/old/weir"}) == nil {
		t.Error("WEIR_BIN is accepted")
	}
}
