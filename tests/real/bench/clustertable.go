// The table of the cluster subcommand.

package main

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"weir.dev/tests/real/internal/kubemark"
)

const clusterCommand = "make bench-cluster"

// clusterLoads are the titles of the phases, in the table's order.
var clusterLoads = []struct{ phase, title string }{
	{idlePhase, "idle"}, {rolloutPhase, "rollout"}, {restartPhase, "the hollow nodes restart"}, {outagePhase, "outage of the apiserver"},
}

type clusterRow struct {
	size        int
	phase, side string
	measured    *kubemark.Measurement
	starts      latencies
	// remarks name the checks that failed.
	remarks []string
}

// String returns the row's line of Markdown.
func (r clusterRow) String() string {
	m := r.measured
	title, median, tail := "", "–", "–"
	for _, load := range clusterLoads {
		if load.phase == r.phase {
			title = load.title
		}
	}
	if len(r.starts) > 0 {
		median, tail = fmt.Sprintf("%.1f", r.starts.p50().Seconds()), fmt.Sprintf("%.1f", r.starts.p99().Seconds())
	}
	var line strings.Builder
	table{&line}.add(slices.Concat(
		[]any{r.size, title, withRemark(r.side, strings.Join(r.remarks, ", "))},
		[]any{cpuCell(m, kubemark.APIServer), memoryCell(m, kubemark.APIServer), len(m.Upstream)}, priceCells(m), []any{median, tail},
	)...)
	return line.String()
}

// priceColumns are in every table of the subcommand: the cost of weir's side, and how busy the machine was.
var priceColumns = []any{"weir's own CPU s", "MiB", "forwarders' CPU s", "busy cores"}

func priceCells(m *kubemark.Measurement) []any {
	return []any{cpuCell(m, kubemark.Weir), memoryCell(m, kubemark.Weir), cpuCell(m, kubemark.Forwarders), fmt.Sprintf("%.1f", m.BusyCores)}
}

// cpuCell is a dash for a role without a process.
func cpuCell(m *kubemark.Measurement, role kubemark.Role) string {
	if m.ResidentBytes[role] == 0 {
		return "–"
	}
	return fmt.Sprintf("%.1f", m.CPU[role].Seconds())
}

func memoryCell(m *kubemark.Measurement, role kubemark.Role) string {
	if m.ResidentBytes[role] == 0 {
		return "–"
	}
	return thousands(int(m.ResidentBytes[role] >> 20))
}

// rowPosition is the size, load and side of a row, as numbers that sort the table.
type rowPosition [3]int

// positionOf reads the first cells of a line. It returns false if the line is not a row of figures.
func positionOf(line string) (rowPosition, bool) {
	cells := strings.Split(strings.TrimPrefix(line, "| "), " | ")
	size, err := strconv.Atoi(strings.ReplaceAll(cells[0], ",", ""))
	if err != nil || len(cells) < 3 {
		return rowPosition{}, false
	}
	load := slices.IndexFunc(clusterLoads, func(load struct{ phase, title string }) bool { return load.title == cells[1] })
	side := slices.IndexFunc(sideNames(), func(name string) bool { return strings.HasPrefix(cells[2], name) })
	return rowPosition{size, load, side}, true
}

type clusterTable struct {
	heading  string
	document string
	lines    map[rowPosition]string
}

func newClusterTable(heading string, plan clusterPlan) (*clusterTable, error) {
	t := &clusterTable{heading: heading, document: plan.document, lines: map[rowPosition]string{}}
	if t.document == "" || !plan.keepsRows {
		return t, nil
	}
	text, err := os.ReadFile(t.document)
	_, section, _ := strings.Cut(string(text), "<!-- "+clusterCommand+" -->\n")
	section, _, _ = strings.Cut(section, endMarker)
	for line := range strings.Lines(section) {
		t.put(line)
	}
	return t, err
}

func (t *clusterTable) put(line string) {
	if position, isRow := positionOf(line); isRow {
		t.lines[position] = line
	}
}

// add publishes the table with this row, so that a later failure loses nothing.
func (t *clusterTable) add(row clusterRow) error {
	t.put(row.String())
	if t.document == "" {
		return nil
	}
	return publish(t.document, clusterCommand, t.String())
}

func (t *clusterTable) String() string {
	var text strings.Builder
	fmt.Fprintln(&text, t.heading)
	newTable(&text, "", slices.Concat(
		[]any{"nodes", "load", "side", "apiserver: CPU s", "MiB", "requests"}, priceColumns, []any{"pods start in s: median", "99th percentile"},
	)...)
	for _, position := range slices.SortedFunc(maps.Keys(t.lines), func(a, b rowPosition) int { return slices.Compare(a[:], b[:]) }) {
		text.WriteString(t.lines[position])
	}
	return text.String()
}
