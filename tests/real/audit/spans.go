// Request durations and concurrency.

package audit

import (
	"cmp"
	"slices"
	"time"
)

// Span is the interval from a request's arrival at an apiserver to the end of its response.
type Span struct {
	Entry
	End time.Time // zero while the request is in flight
}

// complete is the audit stage of a finished response.
const complete = "ResponseComplete"

// Spans returns one span per matching request, in no particular order.
func (l *Log) Spans(filter Filter) ([]Span, error) {
	entries, err := l.Select(filter)
	return spans(entries), err
}

func spans(entries []Entry) []Span {
	type request struct{ instance, id string }
	known := map[request]int{}
	var all []Span
	for _, e := range entries {
		id := request{e.Instance, e.ID}
		place, seen := known[id]
		if !seen {
			place = len(all)
			known[id] = place
			all = append(all, Span{Entry: e})
		}
		if e.Stage == complete {
			all[place].End = e.Reached
		}
	}
	return all
}

// AtOnce returns the peak number of concurrent spans. A span that ends as another begins does not overlap it.
func AtOnce(spans []Span) int {
	type step struct {
		at time.Time
		by int
	}
	var steps []step
	for _, s := range spans {
		steps = append(steps, step{s.Received, 1})
		if !s.End.IsZero() {
			steps = append(steps, step{s.End, -1})
		}
	}
	slices.SortFunc(steps, func(a, b step) int { return cmp.Or(a.at.Compare(b.at), cmp.Compare(a.by, b.by)) })
	now, most := 0, 0
	for _, s := range steps {
		now += s.by
		most = max(most, now)
	}
	return most
}
