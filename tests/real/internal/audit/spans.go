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
		index, seen := known[id]
		if !seen {
			index = len(all)
			known[id] = index
			all = append(all, Span{Entry: e})
		}
		if e.Stage == complete {
			all[index].End = e.StageTime
		}
	}
	return all
}

// PeakConcurrency returns the peak number of concurrent spans. A span that ends as another begins does not overlap it.
func PeakConcurrency(spans []Span) int {
	type step struct {
		at    time.Time
		delta int
	}
	var steps []step
	for _, s := range spans {
		steps = append(steps, step{s.Received, 1})
		if !s.End.IsZero() {
			steps = append(steps, step{s.End, -1})
		}
	}
	slices.SortFunc(steps, func(a, b step) int { return cmp.Or(a.at.Compare(b.at), cmp.Compare(a.delta, b.delta)) })
	inFlight, peak := 0, 0
	for _, s := range steps {
		inFlight += s.delta
		peak = max(peak, inFlight)
	}
	return peak
}
