// Checking a watcher's events.

package faults

import (
	"fmt"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/record"
)

// maxViolations is the number of violations kept per watcher. The first ones are the most informative.
const maxViolations = 5

// verify checks the pending data against the history recorded so far, part by part. Each part starts where the
// previous one ended, so losses, duplicates and reordering between parts are detected too.
func (w *watcher) verify() {
	for {
		_, known := w.history.Bounds()
		w.mu.Lock()
		p, ready := w.nextVerifiable(known)
		w.mu.Unlock()
		if !ready {
			return
		}
		violations, at := w.verifyBatch(p)
		w.mu.Lock()
		w.position = at
		for _, fault := range violations[:min(len(violations), max(0, maxViolations-len(w.violations)))] {
			w.violations = append(w.violations, fault.String())
		}
		w.mu.Unlock()
	}
}

// nextVerifiable removes and returns the next part that the recorded history covers. The caller holds w.mu.
func (w *watcher) nextVerifiable(known uint64) (batch, bool) {
	if len(w.pending) == 0 {
		return batch{}, false
	}
	next := w.pending[0]
	if next.list != nil {
		if next.list.RV() > known {
			return batch{}, false
		}
		w.pending = w.pending[1:]
		return next, true
	}
	ready := 0
	for ready < len(next.events) && next.events[ready].Meta().RV() <= known {
		ready++
	}
	switch {
	case ready == len(next.events):
		w.pending = w.pending[1:]
	case ready == 0 || next.initial:
		return batch{}, false
	default:
		w.pending[0].events = next.events[ready:]
		next.events = next.events[:ready:ready]
	}
	return next, true
}

// verifyBatch returns a part's violations and the revision after it.
func (w *watcher) verifyBatch(p batch) ([]record.Violation, uint64) {
	switch {
	case p.list != nil:
		return append(w.checkMonotonic(p.list.RV()), checkItems(w.history, w.match, p.list.RV(), *p.list)...), p.list.RV()
	case p.initial:
		end := p.events[len(p.events)-1].Meta().RV()
		return append(w.checkMonotonic(end), record.CheckWatch(w.history, w.match, record.ObservedWatch{Initial: true, Events: p.events})...), end
	default:
		at := w.position
		for _, event := range p.events {
			at = max(at, event.Meta().RV())
		}
		return record.CheckWatch(w.history, w.match, record.ObservedWatch{After: w.position, Events: p.events}), at
	}
}

// checkMonotonic reports a state that is older than a revision the client has already received.
func (w *watcher) checkMonotonic(rv uint64) []record.Violation {
	if rv >= w.position {
		return nil
	}
	return []record.Violation{{Rule: record.Progress, Detail: fmt.Sprintf("received a state at %d after %d", rv, w.position)}}
}

func checkItems(history *record.History, match record.Matcher, rv uint64, list client.List) []record.Violation {
	var items [][]byte
	for _, item := range list.Items {
		items = append(items, item)
	}
	return record.CheckList(history, match, rv, items)
}

// outstanding returns the number of expected events up to a revision that the watcher has not received.
func (w *watcher) outstanding(upTo uint64) int {
	w.mu.Lock()
	at := w.stats.LastRV
	w.mu.Unlock()
	return len(w.history.Events(w.match, at, upTo))
}

// violationsSoFar returns the violations so far.
func (w *watcher) violationsSoFar() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return append([]string(nil), w.violations...)
}

// idleTime returns the time since the watcher last received anything.
func (w *watcher) idleTime() time.Duration { return time.Since(w.snapshot().Last) }
