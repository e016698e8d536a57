// Checking a watcher's events.

package faults

import (
	"fmt"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/record"
)

// mostFaults is the number of violations kept per watcher. The first ones are the most informative.
const mostFaults = 5

// judge checks the pending data against the history recorded so far, part by part. Each part starts where the
// previous one ended, so losses, duplicates and reordering between parts are detected too.
func (w *watcher) judge() {
	for {
		_, known := w.truth.Bounds()
		w.mu.Lock()
		p, ripe := w.ripe(known)
		w.mu.Unlock()
		if !ripe {
			return
		}
		faults, at := w.judgePart(p)
		w.mu.Lock()
		w.position = at
		for _, fault := range faults[:min(len(faults), max(0, mostFaults-len(w.faults)))] {
			w.faults = append(w.faults, fault.String())
		}
		w.mu.Unlock()
	}
}

// ripe removes and returns the next part that the recorded history covers. The caller holds w.mu.
func (w *watcher) ripe(known uint64) (part, bool) {
	if len(w.pending) == 0 {
		return part{}, false
	}
	next := w.pending[0]
	if next.list != nil {
		if next.list.RV() > known {
			return part{}, false
		}
		w.pending = w.pending[1:]
		return next, true
	}
	ripe := 0
	for ripe < len(next.events) && next.events[ripe].Meta().RV() <= known {
		ripe++
	}
	switch {
	case ripe == len(next.events):
		w.pending = w.pending[1:]
	case ripe == 0 || next.initial:
		return part{}, false
	default:
		w.pending[0].events = next.events[ripe:]
		next.events = next.events[:ripe:ripe]
	}
	return next, true
}

// judgePart returns a part's violations and the revision after it.
func (w *watcher) judgePart(p part) ([]record.Violation, uint64) {
	switch {
	case p.list != nil:
		return append(w.backwards(p.list.RV()), checkItems(w.truth, w.match, p.list.RV(), *p.list)...), p.list.RV()
	case p.initial:
		end := p.events[len(p.events)-1].Meta().RV()
		return append(w.backwards(end), record.CheckWatch(w.truth, w.match, record.ObservedWatch{Initial: true, Events: p.events})...), end
	default:
		at := w.position
		for _, event := range p.events {
			at = max(at, event.Meta().RV())
		}
		return record.CheckWatch(w.truth, w.match, record.ObservedWatch{After: w.position, Events: p.events}), at
	}
}

// backwards reports a state that is older than a revision the client has already received.
func (w *watcher) backwards(rv uint64) []record.Violation {
	if rv >= w.position {
		return nil
	}
	return []record.Violation{{Rule: record.Progress, Detail: fmt.Sprintf("a state at %d was given after %d", rv, w.position)}}
}

func checkItems(truth *record.History, match record.Matcher, rv uint64, list client.List) []record.Violation {
	var items [][]byte
	for _, item := range list.Items {
		items = append(items, item)
	}
	return record.CheckList(truth, match, rv, items)
}

// owed returns the number of expected events up to a revision that the watcher has not received.
func (w *watcher) owed(upTo uint64) int {
	w.mu.Lock()
	at := w.seen.At
	w.mu.Unlock()
	return len(w.truth.Events(w.match, at, upTo))
}

// complaints returns the violations so far.
func (w *watcher) complaints() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return append([]string(nil), w.faults...)
}

// quiet returns the time since the watcher last received anything.
func (w *watcher) quiet() time.Duration { return time.Since(w.snapshot().Last) }
