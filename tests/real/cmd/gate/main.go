// Command gate runs weir's static checks and tests, several jobs at a time, and reports each job as it ends. The last
// line is "N passed, N failed". Start it through tests/run.sh, which checks the tools and chooses the target directory.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"weir.dev/tests/real/modes"
)

// settings are the choices of one run.
type settings struct {
	root   string // the checkout
	target string // cargo's target directory
	job    string // run only this job; "real" selects all that use the real apiserver
	test   string // run only the matching tests
	lanes  int    // jobs that run at a time
	long   bool
	plain  bool
}

// isWhole reports whether the run covers everything, static checks included.
func (s settings) isWhole() bool { return s.job == "" && s.test == "" && !s.plain }

func main() {
	s := settings{target: os.Getenv("CARGO_TARGET_DIR"), long: modes.IsLong(), plain: modes.IsPlain()}
	flag.StringVar(&s.root, "root", ".", "the checkout")
	flag.StringVar(&s.job, "job", "", "run only this job; \"real\" selects all jobs with the real apiserver")
	flag.StringVar(&s.test, "test", "", "run only matching tests: a regular expression for Go, a substring for Rust")
	flag.IntVar(&s.lanes, "lanes", defaultLanes(s.long), "jobs that run at a time")
	flag.Parse()

	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	r := newReport(os.Stdout, s)
	go r.heartbeat(ctx)
	if err := run(ctx, s, r); err != nil {
		r.abort(err)
	}
	if !r.finish() {
		os.Exit(1)
	}
}

// run builds and checks first, and stops at a failure there. Then it runs every test job, whatever fails.
func run(ctx context.Context, s settings, r *report) error {
	var err error
	if r.expected, err = readSkips(filepath.Join(s.root, "tests/skips.txt")); err != nil {
		return err
	}
	jobs, err := realJobs(ctx, s)
	if err != nil {
		return err
	}
	isReal := s.job == "real" || s.plain || slices.ContainsFunc(jobs, func(j job) bool { return j.name == s.job })
	binaries, ok := prepare(ctx, s, r, needs{rustTests: !isReal, cluster: isReal || s.job == ""})
	if !ok {
		return nil
	}
	if !isReal {
		jobs = append(jobs, rustJobs(s, binaries)...)
	}
	if jobs, err = selectJobs(jobs, s.job); err != nil {
		return err
	}
	schedule(ctx, jobs, s.lanes, r)
	if s.isWhole() && ctx.Err() == nil {
		return checkCases(ctx, s, r)
	}
	return ctx.Err()
}

func selectJobs(jobs []job, name string) ([]job, error) {
	if name == "" || name == "real" {
		return jobs, nil
	}
	var names []string
	for _, j := range jobs {
		if j.name == name {
			return []job{j}, nil
		}
		names = append(names, j.name)
	}
	slices.Sort(names)
	return nil, fmt.Errorf("no job is named %q; the jobs are: %s", name, strings.Join(names, ", "))
}

// checkCases gives the package cases the names of the tests that passed or were skipped in this run.
func checkCases(ctx context.Context, s settings, r *report) error {
	file, err := os.CreateTemp("", "weir-results-")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	if _, err := file.WriteString(r.results()); err != nil {
		return err
	}
	goJob(s, goPackage{name: "cases", dir: "cases", env: []string{"WEIR_RESULTS=" + file.Name()}}).run(ctx, r)
	return nil
}
