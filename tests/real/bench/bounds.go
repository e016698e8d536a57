// The bounds of the defaults subcommand, and their tables.

package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// bound limits a side's CPU time by that of a base. With the apiserver as the base, factor is the least saving;
// with any other it is the greatest cost. A factor of 0 only reports the ratio.
type bound struct {
	side, base string
	factor     float64
}

// judge formats a bound's ratio and verdict. It returns "" if one of the two sides was not measured.
func (r *rowRun) judge(b bound) string {
	measured, base := r.tally(b.side), r.tally(b.base)
	if measured == nil || base == nil {
		return ""
	}
	if measured.void != nil || base.void != nil {
		return "void"
	}
	factor := measured.each() / base.each()
	text, sign, met := fmt.Sprintf("%.2fx %s", factor, b.base), "≤", factor <= b.factor
	if b.base == apiserverSide {
		text, sign, met = fmt.Sprintf("%.1fx less than the apiserver", 1/factor), "≥", 1/factor >= b.factor
	}
	if b.factor == 0 {
		return text
	}
	return fmt.Sprintf("%s (%s %g): %s", text, sign, b.factor, verdict(met))
}

// figure formats a side's CPU time for one response.
func (r *rowRun) figure(name string) string {
	t := r.tally(name)
	if t == nil {
		return "-"
	}
	if t.void != nil {
		return "void"
	}
	return cpuTime(t.each())
}

// cpuTime formats seconds to about three significant digits.
func cpuTime(seconds float64) string {
	if seconds < 1e-3 {
		return millis(time.Duration(seconds*1e12)) + " µs"
	}
	return millis(time.Duration(seconds*1e9)) + " ms"
}

// verdicts formats the bounds of a side as one cell.
func (r *rowRun) verdicts(side string) string {
	var all []string
	for _, b := range r.bounds {
		if text := r.judge(b); text != "" && b.side == side {
			all = append(all, text)
		}
	}
	return cmp.Or(strings.Join(all, "; "), "-")
}

func printBounds(out io.Writer, runs []*rowRun) {
	t := newTable(out, "", "ratio (bound)", serveSide, replicaSide, shardsSide)
	for _, r := range runs {
		if len(r.bounds) > 0 {
			t.add(r.title, r.verdicts(serveSide), r.verdicts(replicaSide), r.verdicts(shardsSide))
		}
	}
}

// printBefore compares the binary of VERSUS_BEFORE with the one under test.
func printBefore(out io.Writer, runs []*rowRun) {
	t := newTable(out, "", "row", serveBeforeSide, serveSide, shardsBeforeSide, shardsSide)
	for _, r := range runs {
		t.add(r.title, r.figure(serveBeforeSide), r.figure(serveSide), r.figure(shardsBeforeSide), r.figure(shardsSide))
	}
}

// explain shows how each side's figure came about.
func (r *rowRun) explain(out io.Writer, took time.Duration) {
	fmt.Fprintf(out, "%s took %s\n", r.title, took.Round(time.Second))
	for _, t := range r.tallies {
		if t.void != nil {
			fmt.Fprintf(out, "    %-19s void: %v\n", t.name, t.void)
			continue
		}
		var turns []float64
		for _, i := range t.served {
			turns = append(turns, i.cpu.Seconds()*float64(len(t.served))/float64(t.responses))
		}
		gross := fmt.Sprintf("%s (%s - %s)", cpuTime(t.served.net(0)/float64(t.responses)), cpuTime(slices.Min(turns)), cpuTime(slices.Max(turns)))
		fmt.Fprintf(out, "    %-19s %9s; %s with nothing subtracted; idle %.1f ms/s; %d responses; %s\n",
			t.name, r.figure(t.name), gross, t.idleCores*1e3, t.responses, r.verdicts(t.name))
	}
}
