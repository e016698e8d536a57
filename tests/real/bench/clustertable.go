// The table of the cluster subcommand.

package main

import (
	"fmt"
	"slices"

	"weir.dev/tests/real/internal/kubemark"
)

const clusterCommand = "make bench-cluster"

// loadTitles are the titles of the phases that have a row.
var loadTitles = map[string]string{
	idlePhase: "idle", rolloutPhase: "rollout", restartPhase: "the hollow nodes restart", outagePhase: "outage of the apiserver",
}

var clusterLayout = tableLayout{
	command: clusterCommand,
	names:   []string{"nodes", "load", "side"},
	figures: slices.Concat([]string{"apiserver: CPU s", "MiB", "requests"}, priceColumns, []string{"pods start in s: median", "99th percentile"}),
	loads:   []string{loadTitles[idlePhase], loadTitles[rolloutPhase], loadTitles[restartPhase], loadTitles[outagePhase]},
}

type clusterRow struct {
	size        int
	phase, side string
	measured    *kubemark.Measurement
	starts      latencies
	// remarks name the checks that failed.
	remarks []string
}

func (r clusterRow) cells() runRow {
	m := r.measured
	median, tail := noFigure, noFigure
	if len(r.starts) > 0 {
		median, tail = fmt.Sprintf("%.1f", r.starts.p50().Seconds()), fmt.Sprintf("%.1f", r.starts.p99().Seconds())
	}
	return runRow{
		Names: []string{thousands(r.size), loadTitles[r.phase], r.side},
		Figures: slices.Concat(
			[]string{cpuCell(m, kubemark.APIServer), memoryCell(m, kubemark.APIServer), thousands(len(m.Upstream))}, priceCells(m), []string{median, tail},
		),
		Failed: r.remarks,
	}
}

// priceColumns are in every table of the subcommand: the cost of weir's side, and how busy the machine was.
var priceColumns = []string{"weir's own CPU s", "MiB", "forwarders' CPU s", "busy cores"}

func priceCells(m *kubemark.Measurement) []string {
	return []string{cpuCell(m, kubemark.Weir), memoryCell(m, kubemark.Weir), cpuCell(m, kubemark.Forwarders), fmt.Sprintf("%.1f", m.BusyCores)}
}

// cpuCell is a dash for a role without a process.
func cpuCell(m *kubemark.Measurement, role kubemark.Role) string {
	if m.ResidentBytes[role] == 0 {
		return noFigure
	}
	return fmt.Sprintf("%.1f", m.CPU[role].Seconds())
}

func memoryCell(m *kubemark.Measurement, role kubemark.Role) string {
	if m.ResidentBytes[role] == 0 {
		return noFigure
	}
	return thousands(int(m.ResidentBytes[role] >> 20))
}
