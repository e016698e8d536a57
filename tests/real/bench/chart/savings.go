// The table of savings.

package main

import (
	"errors"
	"fmt"
	"strings"
)

// savingsRows have the sides for a cluster of one's own and for a managed cluster, or "" for none.
var savingsRows = []struct {
	title        string
	load         load
	own, managed string
}{
	{"200 agents restart", agentRollout, "weir", "managed"},
	{"1,000 agents follow changes", agentChanges, "weir", ""},
	// Owners of the apiservers have a flag for this.
	{"200 jobs at a time", jobs, "", "runners"},
	{"1,000 nodes: a rollout", largeRollout, "weir", "managed"},
	{"1,000 nodes: 100 restart", largeRestart, "weir", "managed"},
	{"100 nodes: a rollout", smallRollout, "weir", "managed"},
	{"100 nodes: all restart", smallRestart, "weir", "managed"},
	{"100 nodes: an outage", outage, "weir", "managed"},
	{"100 nodes: idle", idle, "weir", "managed"},
}

const (
	failedMark = "‡"
	failedNote = failedMark + " A check failed in a run of this load."
)

func savingsTable(page string) (string, error) {
	var text strings.Builder
	text.WriteString("| CPU time with weir | Own cluster: control plane | Total | Managed: control plane | Total |\n|---|---|---|---|---|\n")
	for _, row := range savingsRows {
		cells := []string{row.title}
		for _, side := range []string{row.own, row.managed} {
			if side == "" {
				cells = append(cells, "–", "–")
				continue
			}
			c, err := compare(page, row.load, side)
			// A run of the headlines with a new build has replaced the direct row, but not this side's.
			if errors.Is(err, errOtherSeries) {
				cells = append(cells, "not measured", "not measured")
				continue
			}
			if err != nil {
				return "", err
			}
			total := c.totalChange()
			if c.hasFailedCheck() {
				total += " " + failedMark
			}
			cells = append(cells, c.controlPlaneChange(), total)
		}
		fmt.Fprintf(&text, "| %s |\n", strings.Join(cells, " | "))
	}
	if strings.Contains(text.String(), failedMark) {
		fmt.Fprintf(&text, "\n%s\n", failedNote)
	}
	return text.String(), nil
}
