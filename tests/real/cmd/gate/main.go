// Command gate runs weir's static checks and tests, several jobs at a time, and reports each job as it ends. The last
// line is "N passed, N failed". Start it through tests/run.sh, which chooses the target directory.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"weir.dev/tests/real/internal/modes"
)

// settings are the choices of one run.
type settings struct {
	root   string // the checkout
	target string // cargo's target directory for lints and for the weir of the Go tests
	job    string // run only this job, or those of realJobs or byCommit
	test   string // run only the matching tests
	lanes  int    // jobs that run at a time
	long   bool
	plain  bool
	ci     bool // a job that lacks a tool fails
	hasAPT bool
	// testTarget is cargo's target directory for the Rust tests, which is that of `make test`.
	testTarget string
	// afterMakeTest takes the results of the `make test` that has just run.
	afterMakeTest bool
	// existingCluster makes the tests on real nodes use the cluster in KUBECONFIG.
	existingCluster bool
	// release runs the long jobs that the commit has not passed yet. job may then name several. See releaseRun for the others.
	release bool
	since   string
	repeat  string
}

// isWhole reports whether the run covers every job of its mode.
func (s settings) isWhole() bool { return s.job == "" && s.test == "" && !s.plain }

// timeout ends a job that hangs.
func (s settings) timeout() time.Duration {
	if s.long {
		return 3 * time.Hour
	}
	return 20 * time.Minute
}

func main() {
	s := settings{
		target: os.Getenv("CARGO_TARGET_DIR"), long: modes.IsLong(), plain: modes.IsPlain(), ci: os.Getenv("CI") != "", hasAPT: hasAPT(),
		existingCluster: os.Getenv("WEIR_CLUSTER") != "",
	}
	flag.StringVar(&s.root, "root", ".", "the checkout")
	flag.StringVar(&s.testTarget, "test-target", "target", "the target directory of make test")
	flag.StringVar(&s.job, "job", "", `run only this job; "real" selects all with the real apiserver, "by-commit" one long job`)
	flag.StringVar(&s.test, "test", "", "run only matching tests: a regular expression for Go, a substring for Rust")
	flag.IntVar(&s.lanes, "lanes", 2, "jobs that run at a time")
	flag.BoolVar(&s.afterMakeTest, "after-make-test", false, "take the results of the last make test instead of running its tests")
	flag.BoolVar(&s.release, "release", false, "run the long jobs that the last commit has not passed yet, and record their results")
	flag.StringVar(&s.since, "since", "", "with -release: carry the passes of this earlier commit over")
	flag.StringVar(&s.repeat, "repeat", "", `with -release: the jobs whose passes are not carried over, or "none"`)
	flag.Parse()

	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	if s.release {
		if err := testRelease(ctx, s); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	} else if !runJobs(ctx, s).finish() {
		os.Exit(1)
	}
}

// runJobs returns the report of a run, without its last lines.
func runJobs(ctx context.Context, s settings) *report {
	ctx, stopHeartbeat := context.WithCancel(ctx)
	defer stopHeartbeat()
	r := newReport(os.Stdout, s)
	go r.heartbeat(ctx)
	if err := run(ctx, s, r); err != nil {
		r.abort(err)
	}
	return r
}

// run builds and checks first, and stops at a failure there. Then it runs every test job, whatever fails.
func run(ctx context.Context, s settings, r *report) error {
	var err error
	if r.expected, err = readSkips(filepath.Join(s.root, "tests/skips.txt")); err != nil {
		return err
	}
	if s.long && s.job == byCommit {
		number, err := commitNumber(ctx, s.root)
		if err != nil {
			return err
		}
		// The seed too, so that the commit's author can repeat the run.
		os.Setenv("WEIR_SEED", cmp.Or(os.Getenv("WEIR_SEED"), fmt.Sprint(number)))
		s.job = jobByCommit(number, mounts.isPresent(ctx))
		r.notef("this commit selects the job %s", s.job)
	}
	all, err := allPlans(ctx, s)
	if err != nil {
		return err
	}
	plans := selected(all, s)
	if len(plans) == 0 {
		return unknownJob(all, s.job)
	}
	unavailable, ok := prepare(ctx, s, r, plans)
	if !ok {
		return nil
	}
	schedule(ctx, plans, s.lanes, func(p plan) { p.run(ctx, s, r, unavailable) })
	if s.isWhole() && ctx.Err() == nil {
		return checkCases(ctx, s, r)
	}
	return ctx.Err()
}

func (p plan) run(ctx context.Context, s settings, r *report, unavailable map[*tool]bool) {
	for _, t := range p.needs {
		if unavailable[t] {
			r.skipJob(p.name, t)
			return
		}
	}
	if s.test != "" {
		p.only, p.skip = s.test, ""
	}
	switch {
	case p.dir != "":
		runGo(ctx, s, r, p)
	case p.command != nil:
		step{name: p.name, args: p.command, isTest: true}.run(ctx, s, r)
	case p.rust != "":
		runRustBinary(ctx, s, r, p)
	default:
		runMakeTest(ctx, s, r, p)
	}
}

// checkCases gives the package cases the names of the tests that passed in this run.
func checkCases(ctx context.Context, s settings, r *report) error {
	if r.hasSkippedJobs() {
		r.notef("SKIP  cases: it needs the results of all jobs")
		return nil
	}
	file, err := os.CreateTemp("", "weir-results-")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	if _, err := file.WriteString(r.results()); err != nil {
		return err
	}
	runGo(ctx, s, r, plan{name: "cases", dir: "cases", env: []string{"WEIR_RESULTS=" + file.Name()}})
	return nil
}
