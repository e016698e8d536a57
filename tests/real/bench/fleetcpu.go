// The fleet subcommand: weir's own CPU time under the fleet of offload, beside that of an earlier binary.

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"weir.dev/tests/real/cluster"
)

// fleetRestarts is the number of restarts on each side, of which the mean counts.
const fleetRestarts = 3

// fleetResources are named to weir because release 0.1.0 has no other way to mirror Secrets.
var fleetResources = []string{
	"pods", "nodes", "services", "namespaces", "configmaps", "secrets",
	"endpointslices.discovery.k8s.io", "csidrivers.storage.k8s.io", "runtimeclasses.node.k8s.io",
}

// fleetComparison is the same fleet on each of several weirs.
type fleetComparison struct {
	*offloadTestbed
	members []fleetMember
	fleets  []*fleetSide
}

func runFleetCPU(ctx context.Context, s settings) error {
	if err := prepareProfiles(s.profiles); err != nil {
		return err
	}
	options := cluster.Options{SingleAPIServer: true, Unseeded: true, AuditRules: `{"level":"None"}`}
	return withTestbed(ctx, s, options, func(base *testbed, ctx context.Context) error {
		b := &offloadTestbed{testbed: base}
		if err := b.populate(ctx); err != nil {
			return err
		}
		members, err := b.createFleet(ctx, nodeNames(scale(s, fleetNodes)))
		if err != nil {
			return err
		}
		c := fleetComparison{offloadTestbed: b, members: members}
		binaries := []string{cluster.WeirBinary()}
		if s.before != "" {
			binaries = append(binaries, s.before)
		}
		return c.compare(ctx, binaries)
	})
}

// compare starts a weir of each binary, and prints their figures.
func (c fleetComparison) compare(ctx context.Context, binaries []string) error {
	header := []any{"weir's CPU s"}
	for n, binary := range binaries {
		weir, err := c.StartVariant(ctx, fmt.Sprint("fleet-", n), cluster.Variant{Binary: binary}, fleetResources)
		if err != nil {
			return err
		}
		defer weir.Shutdown()
		f := newFleetSide(&side{weir: weir})
		defer func() { f.stop() }()
		c.fleets, header = append(c.fleets, f), append(header, binary)
	}
	fmt.Fprintf(c.out, "%s; %s watches.\n", machine(), thousands(countWatches(c.members)))
	figures := newTable(c.out, "", header...)
	return c.withPace(ctx, busy, func() error {
		for _, f := range c.fleets {
			err := errors.Join(f.warmUp(ctx, c.members[:membersPerNode]), f.restart(ctx, c.members, staggeredTimeout))
			if err := errors.Join(err, f.answers.Load().check("first start", isMirror, minStartShare)); err != nil {
				return err
			}
		}
		for _, row := range []struct {
			title string
			after time.Duration
		}{{"after the start", minFirstTimeout}, {"after all watches were renewed", c.window(meanWatchTimeout)}} {
			steady, err := c.measureSteady(ctx, row.after)
			if err != nil {
				return err
			}
			figures.add(secondsRow(fmt.Sprintf("steady for %.0f s, %s", c.window(steadyWindow).Seconds(), row.title), steady)...)
		}
		if err := c.profile(ctx, "fleet, steady", func() error { return sleep(ctx, c.window(steadyWindow)) }); err != nil {
			return err
		}
		restart, err := c.measureRestarts(ctx)
		if err != nil {
			return err
		}
		figures.add(secondsRow("restart of all clients", restart)...)
		retries := []any{"requests repeated in the whole run"}
		for _, f := range c.fleets {
			retries = append(retries, f.retries.Load())
		}
		figures.add(retries...)
		return c.profile(ctx, "fleet, restart", func() error { return c.fleets[0].restart(ctx, c.members, usualTimeout) })
	})
}

// profile runs a further load for a profile of the first binary, if profiles are wanted.
func (c fleetComparison) profile(ctx context.Context, title string, load func() error) error {
	if c.profiles == "" {
		return nil
	}
	return c.profileProcess(ctx, title, c.fleets[0].weir.Process().PID(), load)
}

// measureSteady measures all sides over the same time, after a pause.
func (c fleetComparison) measureSteady(ctx context.Context, pause time.Duration) ([]time.Duration, error) {
	window := c.window(steadyWindow)
	errs := []error{sleep(ctx, pause)}
	for _, f := range c.fleets {
		errs = append(errs, f.beginWindow())
	}
	used, err := weirTimes(c.fleets, func() error { return sleep(ctx, window) })
	for _, f := range c.fleets {
		errs = append(errs, f.checkRenewals(countWatches(c.members), window), f.answers.Load().check("weir", isMirror, minShare))
	}
	return used, errors.Join(append(errs, err)...)
}

// measureRestarts lets the sides take turns, because a start uses all cores.
func (c fleetComparison) measureRestarts(ctx context.Context) ([]time.Duration, error) {
	means := make([]time.Duration, len(c.fleets))
	for range fleetRestarts {
		for n, f := range c.fleets {
			used, err := weirTimes([]*fleetSide{f}, func() error { return f.restart(ctx, c.members, usualTimeout) })
			if err := errors.Join(err, f.answers.Load().check("weir", isMirror, minShare)); err != nil {
				return nil, err
			}
			means[n] += used[0] / fleetRestarts
		}
	}
	return means, nil
}

// weirTimes runs load and returns the CPU time that the weir of each fleet used meanwhile.
func weirTimes(fleets []*fleetSide, load func() error) ([]time.Duration, error) {
	used := make([]time.Duration, len(fleets))
	var errs []error
	add := func(sign time.Duration) {
		for n, f := range fleets {
			cpu, err := cluster.CPUTime(f.weir.Process().PID())
			used[n] += sign * cpu
			errs = append(errs, err)
		}
	}
	add(-1)
	errs = append(errs, load())
	add(+1)
	return used, errors.Join(errs...)
}

func secondsRow(title string, times []time.Duration) []any {
	row := []any{title}
	for _, used := range times {
		row = append(row, fmt.Sprintf("%.2f", used.Seconds()))
	}
	return row
}
