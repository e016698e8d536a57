// The fleet subcommand: weir's own CPU time under the fleet of offload, beside that of an earlier binary.

package main

import (
	"context"
	"errors"
	"fmt"

	"weir.dev/tests/real/cluster"
)

// fleetResources are named to weir because release 0.1.0 has no other way to mirror Secrets.
var fleetResources = []string{
	"pods", "nodes", "services", "namespaces", "configmaps", "secrets",
	"endpointslices.discovery.k8s.io", "csidrivers.storage.k8s.io", "runtimeclasses.node.k8s.io",
}

func runFleetCPU(ctx context.Context, s settings) error {
	if err := prepareProfiles(s.profiles); err != nil {
		return err
	}
	options := cluster.Options{SingleAPIServer: true, Unseeded: true, AuditRules: `{"level":"None"}`}
	return withTestbed(ctx, s, options, func(b *testbed, ctx context.Context) error {
		fmt.Fprintf(b.out, "%s; %s nodes, and phases of %s.\n", machine(), thousands(scale(s, fleetNodes)), s.fleetWindow())
		header := []any{"weir's CPU s"}
		for _, phase := range fleetPhases {
			header = append(header, phase.title)
		}
		figures := newTable(b.out, "", header...)
		for n, binary := range []string{cluster.WeirBinary(), s.before} {
			if binary == "" {
				continue
			}
			cells := []any{binary}
			err := b.serveFleet(ctx, fmt.Sprint("fleet-", n), binary, func(_ fleetPhase, pid int, load func() error) error {
				used, _, err := meterCPU([][]int{{pid}}, load)
				cells = append(cells, seconds(used[0]))
				return err
			})
			if err != nil {
				return err
			}
			figures.add(cells...)
		}
		if s.profiles == "" {
			return nil
		}
		return b.serveFleet(ctx, "fleet-profiled", cluster.WeirBinary(), func(phase fleetPhase, pid int, load func() error) error {
			return b.profileProcess(ctx, "fleet, "+phase.title, pid, load)
		})
	})
}

// serveFleet runs the fleet against a new weir, whose process measure is given.
func (b *testbed) serveFleet(ctx context.Context, name, binary string, measure func(phase fleetPhase, pid int, load func() error) error) error {
	weir, err := b.StartVariant(ctx, name, cluster.Variant{Binary: binary}, fleetResources)
	if err != nil {
		return err
	}
	defer weir.Shutdown()
	rows, err := b.runFleet(ctx, &side{weir: weir}, func(phase fleetPhase, load func() error) error { return measure(phase, weir.Process().PID(), load) })
	for n, row := range rows {
		err = errors.Join(err, fleetPhases[n].checkWeir(row))
	}
	return err
}
