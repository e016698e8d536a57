// The Markdown of a table's runs: for each figure the median, and its range if the runs differ.

package main

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// noFigure stands for a figure that a row does not have.
const noFigure = "–"

// olderMark follows the number of runs in a row of an older series, once for each series that is newer.
const olderMark = "†"

// series are runs that repeat each other, the oldest first.
type series []tableRun

// groupSeries returns the series with the latest run first.
func groupSeries(runs []tableRun) (all []series) {
	for _, run := range slices.Backward(runs) {
		n := slices.IndexFunc(all, func(s series) bool { return s[0].repeats(run) })
		if n < 0 {
			n, all = len(all), append(all, nil)
		}
		all[n] = slices.Insert(all[n], 0, run)
	}
	return all
}

func (s series) String() string {
	described := s[len(s)-1].conditions
	var loads []string
	for _, run := range s {
		loads = append(loads, run.Load)
	}
	if len(s) > 1 {
		described.Time, described.Load = s[0].Time+" to "+described.Time, strings.Join(loads, ", ")
	}
	return fmt.Sprintf("on %s; %s.", described, s[0].Setup)
}

// samplesByRow returns the runs' rows, grouped by their names.
func (s series) samplesByRow() map[string][]runRow {
	samples := map[string][]runRow{}
	for _, run := range s {
		for _, row := range run.Rows {
			key := markdownRow(row.Names)
			samples[key] = append(samples[key], row)
		}
	}
	return samples
}

// render returns the table with its heading. There must be a run, and all must have the same columns.
func (l tableLayout) render(runs ...tableRun) string {
	var text strings.Builder
	var rows []runRow
	for age, s := range groupSeries(runs) {
		mark := strings.Repeat(olderMark, age)
		if age == 0 {
			fmt.Fprintf(&text, "`%s` %s\n", l.command, s)
		} else {
			fmt.Fprintf(&text, "The rows with %s were measured %s\n", mark, s)
		}
		for _, samples := range s.samplesByRow() {
			row := medianRow(samples)
			row.Figures = slices.Insert(row.Figures, 0, fmt.Sprint(len(samples), mark))
			rows = append(rows, row)
		}
	}
	header := slices.Concat(l.names, []string{"runs"}, runs[0].Columns)
	fmt.Fprintf(&text, "\n%s|%s\n", markdownRow(header), strings.Repeat("---|", len(header)))
	slices.SortFunc(rows, func(a, b runRow) int { return slices.Compare(l.position(a), l.position(b)) })
	for _, row := range rows {
		text.WriteString(row.String())
	}
	return text.String()
}

// position returns numbers that sort the rows by their nodes, load and side. The number of agents follows from the load.
func (l tableLayout) position(row runRow) (position []float64) {
	for n, name := range row.Names {
		switch l.names[n] {
		case "nodes":
			position = append(position, valueOf(name))
		case "load":
			position = append(position, float64(slices.Index(l.loads, name)))
		case "side":
			position = append(position, float64(slices.Index(sideNames(), name)))
		}
	}
	return position
}

func medianRow(samples []runRow) runRow {
	row := runRow{Names: samples[0].Names}
	for column := range samples[0].Figures {
		var figures []string
		for _, sample := range samples {
			figures = append(figures, sample.Figures[column])
		}
		row.Figures = append(row.Figures, medianCell(figures))
	}
	var failed []string
	for _, sample := range samples {
		failed = append(failed, sample.Failed...)
	}
	for _, check := range slices.Compact(slices.Sorted(slices.Values(failed))) {
		if runs := len(slices.DeleteFunc(slices.Clone(failed), func(other string) bool { return other != check })); runs < len(samples) {
			check += fmt.Sprintf(" in %d of the runs", runs)
		}
		row.Failed = append(row.Failed, check)
	}
	return row
}

// medianCell returns a cell such as "3.7 (3.1 to 4.4)". The median of two figures is their mean.
func medianCell(figures []string) string {
	figures = slices.DeleteFunc(figures, func(figure string) bool { return figure == noFigure })
	if len(figures) == 0 {
		return noFigure
	}
	slices.SortFunc(figures, func(a, b string) int { return cmp.Compare(valueOf(a), valueOf(b)) })
	least, median, most := figures[0], figures[len(figures)/2], figures[len(figures)-1]
	if least == most {
		return median
	}
	if len(figures)%2 == 0 {
		median = meanOf(figures[len(figures)/2-1], median)
	}
	return fmt.Sprintf("%s (%s to %s)", median, least, most)
}

// meanOf writes the mean as the larger figure is written.
func meanOf(smaller, larger string) string {
	mean := (valueOf(smaller) + valueOf(larger)) / 2
	if _, decimals, isFraction := strings.Cut(larger, "."); isFraction {
		return strconv.FormatFloat(mean, 'f', len(decimals), 64)
	}
	if !strings.Contains(larger, ",") {
		return strconv.Itoa(int(mean + 0.5))
	}
	return thousands(int(mean + 0.5))
}

// valueOf reads a figure that this program has formatted.
func valueOf(figure string) float64 {
	value, _ := strconv.ParseFloat(strings.ReplaceAll(figure, ",", ""), 64)
	return value
}

func markdownRow(cells []string) string { return "| " + strings.Join(cells, " | ") + " |\n" }
