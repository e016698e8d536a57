// Chooses the jobs of a run.

package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

const (
	// realJobs selects every job that uses the real apiserver.
	realJobs = "real"
	// byCommit selects one long job that is known to take at most byCommitSeconds, so that CI runs each of them now and then.
	byCommit        = "by-commit"
	byCommitSeconds = 600
)

// allPlans returns the run's plans.
func allPlans(ctx context.Context, s settings) ([]plan, error) {
	if s.long {
		return slices.Clone(longPlans), nil
	}
	plans := slices.Clone(gatePlans)
	list := command{dir: s.root + "/tests/real", args: []string{
		"go", "list", "-e", "-find", "-f", "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}", "./...",
	}}
	outcome := list.run(ctx, func(line []byte) {
		dir := strings.TrimPrefix(strings.TrimSpace(string(line)), "weir.dev/tests/real/")
		// The package cases runs last, on the results of all others. The others have tests for the long mode only.
		isLeftOut := slices.Contains([]string{"cases", "airflow", "cilium", "faults/outages", "jobset", "memory", "mutations", "network", "nodes", "released", "whole"}, dir)
		if !isLeftOut && !slices.ContainsFunc(gatePlans, func(p plan) bool { return p.dir == dir }) {
			plans = append(plans, plan{name: strings.Replace(dir, "internal/", "", 1), dir: dir})
		}
	})
	if outcome.err != nil {
		return nil, fmt.Errorf("go list: %s", outcome.text())
	}
	return plans, nil
}

// selected returns the plans that the settings ask for.
func selected(plans []plan, s settings) []plan {
	return slices.DeleteFunc(slices.Clone(plans), func(p plan) bool {
		if s.job != "" && s.job != realJobs {
			return p.name != s.job
		}
		return (s.job == realJobs || s.plain) && p.dir == "" || s.plain && p.needsWeir
	})
}

func unknownJob(plans []plan, name string) error {
	var names []string
	for _, p := range plans {
		names = append(names, p.name)
	}
	slices.Sort(names)
	return fmt.Errorf("no job is named %q; the jobs are: %s", name, strings.Join(names, ", "))
}

// commitNumber is the start of the hash of the checkout's commit.
func commitNumber(ctx context.Context, root string) (uint64, error) {
	var hash string
	outcome := command{dir: root, args: []string{"git", "rev-parse", "HEAD"}}.run(ctx, func(line []byte) { hash = string(line) })
	if outcome.err != nil {
		return 0, fmt.Errorf("git rev-parse: %s", outcome.text())
	}
	return strconv.ParseUint(hash[:8], 16, 64)
}

// fitsCI reports whether a long job is known to be short enough for CI.
func (p plan) fitsCI() bool { return p.seconds != 0 && p.seconds <= byCommitSeconds }

// jobByCommit names the long job for a commit's number. Not every machine of CI may mount.
func jobByCommit(number uint64, mayMount bool) string {
	short := slices.DeleteFunc(slices.Clone(longPlans), func(p plan) bool {
		return !p.fitsCI() || !mayMount && slices.Contains(p.needs, mounts)
	})
	return short[number%uint64(len(short))].name
}
