// Reading the costs of a load from the published tables.

package main

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The commands that mark the tables.
const (
	clusterTable = "make bench-cluster"
	jobsTable    = "CLUSTER_PHASES=jobs make bench-cluster"
	agentsTable  = "CLUSTER_PHASES=agents make bench-cluster"
)

// load names the rows of a table that differ only in their side.
type load struct {
	table string
	// cells are those before the side.
	cells string
}

var (
	agentRollout = load{agentsTable, "200 | rollout"}
	agentChanges = load{agentsTable, "1,000 | pods come and go"}
	jobs         = load{jobsTable, "jobs"}
	largeRollout = load{clusterTable, "1,000 | rollout"}
	largeRestart = load{clusterTable, "1,000 | the hollow nodes restart"}
	smallRollout = load{clusterTable, "100 | rollout"}
	smallRestart = load{clusterTable, "100 | the hollow nodes restart"}
	outage       = load{clusterTable, "100 | outage of the apiserver"}
	idle         = load{clusterTable, "100 | idle"}
)

// seconds are the median and the range of a CPU time.
type seconds struct{ median, least, most float64 }

func (s seconds) plus(other seconds) seconds {
	return seconds{s.median + other.median, s.least + other.least, s.most + other.most}
}

// cost is one side's row.
type cost struct {
	// controlPlane is the apiserver's time, with etcd's if the table has that.
	controlPlane, weir, forwarders seconds
	runs                           int
	// series is the mark after the number of runs. It differs between the rows of different builds or setups.
	series         string
	hasFailedCheck bool
}

func (c cost) total() seconds { return c.controlPlane.plus(c.weir).plus(c.forwarders) }

// comparison is a load without and with weir.
type comparison struct{ direct, proxied cost }

var errOtherSeries = errors.New("the sides are of different builds or setups; measure both again")

func compare(page string, l load, side string) (comparison, error) {
	direct, errDirect := readCost(page, l, "direct")
	proxied, errProxied := readCost(page, l, side)
	err := errors.Join(errDirect, errProxied)
	switch {
	case err != nil:
	case direct.series != proxied.series:
		err = errOtherSeries
	case direct.controlPlane.median <= 0:
		err = errors.New("the side direct has no CPU time")
	}
	if err != nil {
		return comparison{}, fmt.Errorf("%s, table of `%s`, rows %q: %w", tablesPage, l.table, l.cells, err)
	}
	return comparison{direct, proxied}, nil
}

func (c comparison) controlPlaneChange() string {
	return change(c.direct.controlPlane.median, c.proxied.controlPlane.median)
}

func (c comparison) totalChange() string {
	return change(c.direct.total().median, c.proxied.total().median)
}

func (c comparison) hasFailedCheck() bool { return c.direct.hasFailedCheck || c.proxied.hasFailedCheck }

// change returns a text such as "45 % less" or "6 % more". A time from which the writes were subtracted can be below zero.
func change(before, after float64) string {
	percent := math.Round(100 * (max(after, 0) - before) / before)
	if after < before {
		return fmt.Sprintf("%.0f %% less", math.Abs(percent))
	}
	return fmt.Sprintf("%.0f %% more", percent)
}

// cutSection splits a page around the text that a command has generated.
func cutSection(page, command string) (before, section, after string, err error) {
	const end = "<!-- end -->"
	start := "<!-- " + command + " -->\n"
	before, rest, _ := strings.Cut(page, start)
	section, after, isFound := strings.Cut(rest, end)
	if !isFound || strings.Contains(section, "<!--") {
		return "", "", "", fmt.Errorf("no section between %q and %q", start, end)
	}
	return before + start, section, end + after, nil
}

// readRow returns a row's cells by the titles of their columns.
func readRow(page string, l load, side string) (map[string]string, error) {
	_, section, _, err := cutSection(page, l.table)
	if err != nil {
		return nil, err
	}
	cellsOf := func(line string) []string { return strings.Split(strings.Trim(line, "| "), " | ") }
	lines := slices.DeleteFunc(strings.Split(section, "\n"), func(line string) bool { return !strings.HasPrefix(line, "| ") })
	n := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(line, "| "+l.cells+" | "+side+" ") })
	if n < 1 {
		return nil, fmt.Errorf("no row for the side %s", side)
	}
	titles, cells := cellsOf(lines[0]), cellsOf(lines[n])
	if len(cells) != len(titles) {
		return nil, fmt.Errorf("the side %s has %d cells for %d columns", side, len(cells), len(titles))
	}
	row := map[string]string{}
	for column, title := range titles {
		row[title] = cells[column]
	}
	return row, nil
}

func readCost(page string, l load, side string) (cost, error) {
	row, err := readRow(page, l, side)
	if err != nil {
		return cost{}, err
	}
	var errs []error
	read := func(column string) seconds {
		value, err := parseSeconds(row[column])
		if err != nil {
			errs = append(errs, fmt.Errorf("side %s, column %q: %w", side, column, err))
		}
		return value
	}
	c := cost{controlPlane: read("apiserver: CPU s"), weir: read("weir's own CPU s"), hasFailedCheck: row["side"] != side}
	if l.table == jobsTable {
		c.controlPlane = c.controlPlane.plus(read("etcd: CPU s"))
	}
	// Only the nodes have forwarders.
	if side != "direct" && side != "runners" {
		c.forwarders = read("forwarders' CPU s")
	}
	count := strings.TrimRight(row["runs"], "†")
	c.series = row["runs"][len(count):]
	if c.runs, err = strconv.Atoi(count); err != nil {
		errs = append(errs, fmt.Errorf("side %s: %q is not a number of runs", side, row["runs"]))
	}
	return c, errors.Join(errs...)
}

var cellPattern = regexp.MustCompile(`^(-?\d+\.\d+)(?: \((-?\d+\.\d+) to (-?\d+\.\d+)\))?$`)

// parseSeconds reads "3.7", "3.7 (3.1 to 4.4)", or the dash of a program that did not run.
func parseSeconds(cell string) (seconds, error) {
	if cell == "–" {
		return seconds{}, nil
	}
	match := cellPattern.FindStringSubmatch(cell)
	if match == nil {
		return seconds{}, fmt.Errorf("%q is neither a figure nor a median with its range", cell)
	}
	number := func(group int) float64 {
		// The pattern admits only numbers.
		value, _ := strconv.ParseFloat(cmp.Or(match[group], match[1]), 64)
		return value
	}
	return seconds{number(1), number(2), number(3)}, nil
}
