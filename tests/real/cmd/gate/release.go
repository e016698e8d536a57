// `make test-release`: runs the long jobs that the last commit has not passed yet.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
)

// noJob selects nothing, so that a run only prints the table.
const noJob = "none"

// harmlessVariables do not change what a job tests. Any other of weir's variables might, as WEIR_BIN and WEIR_SEEDS do.
var harmlessVariables = []string{
	"WEIR_LONG", "WEIR_LEDGER", "WEIR_KEEP", "WEIR_CONDA", "WEIR_TOOLS", "WEIR_REAL_BIN", "WEIR_RELEASED_BIN", "WEIR_NODES_TOOLS",
	"WEIR_NODES_DIR",
}

// releaseRun is one run of `make test-release`.
type releaseRun struct {
	root   string
	plans  []plan
	ledger *ledger
	out    io.Writer
	runJob func(ctx context.Context, job string) result

	only   []string // the jobs that may run, or none for all
	since  string   // an earlier commit, whose passes are carried over
	repeat []string // the jobs for which a carried pass does not count
}

func testRelease(ctx context.Context, s settings) error {
	if !s.long {
		return errors.New("-release needs WEIR_LONG=1")
	}
	if err := checkEnvironment(os.Environ()); err != nil {
		return err
	}
	path, err := ledgerPath()
	if err != nil {
		return err
	}
	l, err := openLedger(path)
	if err != nil {
		return err
	}
	return releaseRun{
		root: s.root, plans: longPlans, ledger: l, out: os.Stdout,
		only: strings.Fields(s.job), since: s.since, repeat: strings.Fields(s.repeat),
		runJob: func(ctx context.Context, job string) result {
			s := s
			s.job, s.test = job, ""
			return resultOf(runJobs(ctx, s))
		},
	}.run(ctx)
}

// resultOf finishes the report of one job.
func resultOf(r *report) result {
	switch ok := r.finish(); {
	case r.hasSkippedJobs():
		return skipped
	case ok:
		return passed
	default:
		return failed
	}
}

func checkEnvironment(environment []string) error {
	for _, variable := range environment {
		name, value, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "WEIR_") && value != "" && !slices.Contains(harmlessVariables, name) {
			return fmt.Errorf("%s can change what a job tests; unset it", name)
		}
	}
	return nil
}

// run returns an error unless every job has passed.
func (r releaseRun) run(ctx context.Context) error {
	for _, job := range slices.Concat(r.only, r.repeat) {
		if job != noJob && !slices.ContainsFunc(r.plans, func(p plan) bool { return p.name == job }) {
			return unknownJob(r.plans, job)
		}
	}
	commit, err := r.cleanCommit(ctx)
	if err != nil {
		return err
	}
	if err := r.carryOver(ctx, commit); err != nil {
		return err
	}
	err = r.runPending(ctx, commit)
	if open := r.printTable(commit); err == nil && open > 0 {
		return fmt.Errorf("%d of %d long jobs have not passed", open, len(r.plans))
	}
	return err
}

func (r releaseRun) git(ctx context.Context, args ...string) (string, error) {
	var output strings.Builder
	outcome := command{dir: r.root, args: append([]string{"git"}, args...)}.run(ctx, func(line []byte) { output.Write(line) })
	if outcome.err != nil {
		return "", fmt.Errorf("git %s: %s", args[0], strings.TrimSpace(outcome.text()))
	}
	return strings.TrimRight(output.String(), "\n"), ctx.Err()
}

// cleanCommit returns the checkout's commit, unless the tree differs from it.
func (r releaseRun) cleanCommit(ctx context.Context) (string, error) {
	changes, err := r.git(ctx, "status", "--porcelain", "--untracked-files=normal")
	if err != nil {
		return "", err
	}
	if changes != "" {
		return "", fmt.Errorf("a result is recorded for a commit, so commit or remove these changes:\n%s", changes)
	}
	return r.git(ctx, "rev-parse", "HEAD")
}

// carryOver withdraws the carried passes of r.repeat, and copies the passes of r.since to the jobs without an entry.
func (r releaseRun) carryOver(ctx context.Context, commit string) error {
	earlier, err := r.earlierCommit(ctx, commit)
	if err != nil {
		return err
	}
	for _, p := range r.plans {
		current, hasEntry := r.ledger.last(commit, p.name)
		old, _ := r.ledger.last(earlier, p.name)
		switch {
		case slices.Contains(r.repeat, p.name) && (!hasEntry || current.isCarried()):
			err = r.ledger.record(commit, p.name, notRun)
		case !hasEntry && old.result == passed:
			old.commit = commit
			err = r.ledger.add(old)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// earlierCommit returns the hash of r.since, which must be an ancestor with results. It is empty if r.since is.
func (r releaseRun) earlierCommit(ctx context.Context, commit string) (string, error) {
	if r.since == "" {
		return "", nil
	}
	if len(r.repeat) == 0 {
		return "", fmt.Errorf("SINCE needs REPEAT: the jobs that the changes since %s can break, or %q", r.since, noJob)
	}
	earlier, err := r.git(ctx, "rev-parse", "--verify", "--end-of-options", r.since+"^{commit}")
	if err == nil {
		_, err = r.git(ctx, "merge-base", "--is-ancestor", earlier, commit)
	}
	if err != nil {
		return "", fmt.Errorf("SINCE=%s is no ancestor of the last commit: %w", r.since, err)
	}
	if !slices.ContainsFunc(r.ledger.entries, func(e entry) bool { return e.commit == earlier }) {
		return "", fmt.Errorf("%s has no result of the commit %.8s", r.ledger.path, earlier)
	}
	return earlier, nil
}

// pending returns the jobs to run. Those that CI never selects come first. Those that have failed come last, so that they
// do not use up every day's run.
func (r releaseRun) pending(commit string) []plan {
	plans := slices.DeleteFunc(slices.Clone(r.plans), func(p plan) bool {
		e, _ := r.ledger.last(commit, p.name)
		return e.result == passed || len(r.only) > 0 && !slices.Contains(r.only, p.name)
	})
	rank := func(p plan) int {
		rank := 2 * r.ledger.failures(commit, p.name)
		if p.fitsCI() {
			rank++
		}
		return rank
	}
	slices.SortStableFunc(plans, func(a, b plan) int { return cmp.Compare(rank(a), rank(b)) })
	return plans
}

func (r releaseRun) runPending(ctx context.Context, commit string) error {
	plans := r.pending(commit)
	for i, p := range plans {
		fmt.Fprintf(r.out, "\nJob %d of %d: %s\n", i+1, len(plans), p.name)
		result := r.runJob(ctx, p.name)
		if ctx.Err() != nil {
			return fmt.Errorf("interrupted; the next run starts %s again", p.name)
		}
		now, err := r.cleanCommit(ctx)
		if err == nil && now != commit {
			err = fmt.Errorf("the checkout has moved to %.8s", now)
		}
		if err != nil {
			return fmt.Errorf("the result of %s does not count: %w", p.name, err)
		}
		if err := r.ledger.record(commit, p.name, result); err != nil {
			return err
		}
	}
	return nil
}

// printTable returns the number of jobs that have not passed.
func (r releaseRun) printTable(commit string) (open int) {
	fmt.Fprintf(r.out, "\nThe long jobs of %.8s, from %s:\n", commit, r.ledger.path)
	table := tabwriter.NewWriter(r.out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "JOB\tRESULT\tCOMMIT\tDAY")
	carried := 0
	for _, p := range r.plans {
		e, _ := r.ledger.last(commit, p.name)
		text := string(e.result)
		if failures := r.ledger.failures(e.ranOn, p.name); e.result == passed && failures > 0 {
			text += fmt.Sprintf(" in run %d", failures+1)
		}
		switch {
		case e.isCarried():
			carried++
			text += ", carried over"
		case e.result == notRun:
			open++
			e.ranOn, e.day = "-", "-"
		case e.result != passed:
			open++
		}
		fmt.Fprintf(table, "%s\t%s\t%.8s\t%s\n", p.name, text, e.ranOn, e.day)
	}
	table.Flush()
	fmt.Fprintf(r.out, "%d passed on this commit, %d carried over, %d not passed\n", len(r.plans)-carried-open, carried, open)
	return open
}
