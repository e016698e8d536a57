// Markdown tables and their cells.

package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
)

// table writes each row as soon as it is added.
type table struct{ out io.Writer }

// newTable writes the title, if there is one, and the header.
func newTable(out io.Writer, title string, header ...any) table {
	if title != "" {
		fmt.Fprintf(out, "\n### %s\n", title)
	}
	fmt.Fprintln(out)
	t := table{out}
	t.add(header...)
	fmt.Fprintf(out, "|%s\n", strings.Repeat("---|", len(header)))
	return t
}

// add writes a row. Integers get a thousands separator.
func (t table) add(cells ...any) {
	for _, cell := range cells {
		if n, ok := cell.(int); ok {
			cell = thousands(n)
		}
		fmt.Fprint(t.out, strings.TrimSpace(fmt.Sprint("| ", cell)), " ")
	}
	fmt.Fprintln(t.out, "|")
}

// millis formats a duration in milliseconds, without the unit, to about three significant digits.
func millis(d time.Duration) string {
	switch ms := d.Seconds() * 1e3; {
	case ms < 10 && ms > -10:
		return fmt.Sprintf("%.2f", ms)
	case ms < 100:
		return fmt.Sprintf("%.1f", ms)
	default:
		return fmt.Sprintf("%.0f", ms)
	}
}

func thousands(n int) string {
	if n < 1_000 {
		return fmt.Sprint(n)
	}
	return fmt.Sprintf("%s,%03d", thousands(n/1_000), n%1_000)
}

func sum(counts map[string]int) (total int) {
	for _, n := range counts {
		total += n
	}
	return total
}

// percentages formats counts as shares of their sum, the largest first.
func percentages(counts map[string]int) string {
	names := slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Or(counts[b]-counts[a], cmp.Compare(a, b)) })
	for i, name := range names {
		names[i] = fmt.Sprintf("%s %.1f %%", name, 100*float64(counts[name])/float64(sum(counts)))
	}
	return strings.Join(names, ", ")
}

// verdict formats whether a goal was met.
func verdict(met bool) string {
	if met {
		return "holds"
	}
	return "missed"
}
