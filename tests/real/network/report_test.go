// The table of stalls. No test asserts these times.

package network

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
)

const reportHeader = `The longest stalls at either proxy, in seconds, and the cost upstream. Each cell is busy / quiet.

| fault | watch | resourceVersion=0 | consistent list | consistent lists passed | new feeds | their watches | comparisons |
|---|---|---|---|---|---|---|---|
`

type report struct{ rows strings.Builder }

// newReport returns a table that is logged when the test ends.
func newReport(t *testing.T) *report {
	r := &report{}
	t.Cleanup(func() { t.Log(reportHeader + r.rows.String()) })
	return r
}

func (r *report) add(name string, busy, quiet []any) {
	fmt.Fprintf(&r.rows, "| %s |", strings.TrimPrefix(name, "TestFaults/"))
	for column := range busy {
		fmt.Fprintf(&r.rows, " %v / %v |", busy[column], quiet[column])
	}
	fmt.Fprintln(&r.rows)
}

// figures returns a collection's figure for each column, once the load has stopped.
func (l *load) figures(c *collection, since time.Time, cost upstreamCost) []any {
	var watch, cached, consistent time.Duration
	for _, i := range l.informers {
		if i.collection == c {
			watch = max(watch, i.stall(since))
		}
	}
	var passed, all int
	for _, p := range l.pollers {
		for _, r := range p.reads {
			if p.collection != c || r.end.Before(since) {
				continue
			}
			if !p.isConsistent {
				cached = max(cached, r.end.Sub(r.start))
				continue
			}
			consistent = max(consistent, r.end.Sub(r.start))
			all++
			if !client.FromMirror(r.header) {
				passed++
			}
		}
	}
	share := fmt.Sprintf("%d of %d", passed, all)
	return []any{seconds(watch), seconds(cached), seconds(consistent), share, cost.feeds, cost.watches, cost.comparisons}
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.1f", d.Seconds()) }

// clock formats a time as weir's logs do.
func clock(at time.Time) string { return at.UTC().Format("15:04:05.000") }
