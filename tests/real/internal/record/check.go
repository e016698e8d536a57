// Consistency checks for lists and watches.

package record

import (
	"bytes"
	"fmt"
	"slices"

	"weir.dev/tests/real/internal/client"
)

// Rule names a consistency guarantee that the checker enforces.
type Rule string

// The rules of the checker.
const (
	Order        Rule = "order"        // revisions of one watch strictly increase
	Repeat       Rule = "repeat"       // no event is delivered twice
	Completeness Rule = "completeness" // no event is missed
	Content      Rule = "content"      // an event's type and bytes match the recorded change
	Position     Rule = "position"     // no event at or before the requested revision
	Bookmark     Rule = "bookmark"     // a bookmark follows all events up to its revision
	Exactness    Rule = "exactness"    // a list equals the collection at the list's revision
	Freshness    Rule = "freshness"    // a list includes every write acknowledged before the request
	Progress     Rule = "progress"     // the revisions that one client sees never decrease
)

// Violation is a violation of a Rule.
type Violation struct {
	Rule   Rule
	Detail string
}

func (f Violation) String() string { return string(f.Rule) + ": " + f.Detail }

// ObservedWatch holds the events that one watch received.
type ObservedWatch struct {
	// After is the revision that the watch started from; ignored when it began with initial events.
	After uint64
	// Initial is set if the watch began with initial events, ended by the annotated bookmark.
	Initial bool
	// UpTo is the revision up to which all events must have arrived. 0 means that of the last event received.
	UpTo   uint64
	Events []client.Event
}

// CheckWatch checks a watch of the matching objects against the history.
func CheckWatch(h *History, match Matcher, w ObservedWatch) []Violation {
	live := w.Events
	after := w.After
	var violations []Violation
	if w.Initial {
		end := slices.IndexFunc(w.Events, func(e client.Event) bool { return e.Type == "BOOKMARK" && e.Meta().EndsInitialEvents() })
		if end < 0 {
			return []Violation{{Completeness, "no bookmark ended the initial events"}}
		}
		after = w.Events[end].Meta().RV()
		live = w.Events[end+1:]
		violations = checkInitial(h, match, after, w.Events[:end])
	}
	upTo := w.UpTo
	if len(live) > 0 {
		upTo = max(upTo, live[len(live)-1].Meta().RV())
	}
	return append(violations, newWatchChecker(h, match, after, upTo).check(live)...)
}

func checkInitial(h *History, match Matcher, rv uint64, events []client.Event) []Violation {
	var violations []Violation
	var items [][]byte
	for _, event := range events {
		if event.Type != "ADDED" {
			violations = append(violations, Violation{Content, fmt.Sprintf("%s %s among the initial events", event.Type, event.Meta().Key())})
		}
		items = append(items, event.Object)
	}
	return append(violations, checkState(h, match, rv, items)...)
}

// watchChecker checks one stream against the expected events, in order.
type watchChecker struct {
	expected   []ExpectedEvent
	indexByRV  map[uint64]int // index into expected, by revision
	delivered  []bool
	after      uint64
	position   uint64 // highest revision of any event or bookmark
	bookmarked uint64 // highest revision of any bookmark
}

func newWatchChecker(h *History, match Matcher, after, upTo uint64) *watchChecker {
	f := &watchChecker{expected: h.Events(match, after, upTo), indexByRV: map[uint64]int{}, after: after, position: after}
	for i, w := range f.expected {
		f.indexByRV[w.Item.RV()] = i
	}
	f.delivered = make([]bool, len(f.expected))
	return f
}

func (f *watchChecker) check(events []client.Event) []Violation {
	var violations []Violation
	for _, event := range events {
		violations = append(violations, f.step(event)...)
	}
	if missing := f.missing(^uint64(0)); len(missing) > 0 {
		violations = append(violations, Violation{Completeness, fmt.Sprintf("%d of %d changes after %d are missing: %s",
			len(missing), len(f.expected), f.after, describe(missing))})
	}
	return violations
}

func (f *watchChecker) step(event client.Event) []Violation {
	meta := event.Meta()
	rv := meta.RV()
	if event.Type == "BOOKMARK" {
		return f.bookmark(rv)
	}
	var violations []Violation
	index, known := f.indexByRV[rv]
	name := fmt.Sprintf("%s %s at %d", event.Type, meta.Key(), rv)
	switch {
	case rv <= f.after:
		return []Violation{{Position, fmt.Sprintf("%s was delivered to a watch from %d", name, f.after)}}
	case known && f.delivered[index]:
		return []Violation{{Repeat, name}}
	case rv <= f.bookmarked:
		violations = append(violations, Violation{Bookmark, fmt.Sprintf("%s arrived after a bookmark at %d", name, f.bookmarked)})
	case rv <= f.position:
		violations = append(violations, Violation{Order, fmt.Sprintf("%s arrived after %d", name, f.position)})
	}
	f.position = max(f.position, rv)
	if !known {
		return append(violations, Violation{Content, name + " is not in the history of the matching objects"})
	}
	f.delivered[index] = true
	return append(violations, f.expected[index].compare(event)...)
}

func (f *watchChecker) bookmark(rv uint64) []Violation {
	var violations []Violation
	if rv < f.position {
		violations = append(violations, Violation{Order, fmt.Sprintf("a bookmark at %d arrived after %d", rv, f.position)})
	}
	if missing := f.missing(rv); len(missing) > 0 {
		violations = append(violations, Violation{Bookmark, fmt.Sprintf("a bookmark at %d arrived before %s", rv, describe(missing))})
	}
	f.position, f.bookmarked = max(f.position, rv), max(f.bookmarked, rv)
	return violations
}

func (f *watchChecker) missing(upTo uint64) []ExpectedEvent {
	var missing []ExpectedEvent
	for i, w := range f.expected {
		if !f.delivered[i] && w.Item.RV() <= upTo {
			missing = append(missing, w)
		}
	}
	return missing
}

func (w ExpectedEvent) compare(event client.Event) []Violation {
	name := fmt.Sprintf("%s %s at %s", w.Type, w.Item.Key(), w.Item.Metadata.ResourceVersion)
	if event.Type != w.Type {
		return []Violation{{Content, fmt.Sprintf("%s was delivered as %s", name, event.Type)}}
	}
	item, err := NewItem(event.Object)
	if err != nil {
		return []Violation{{Content, fmt.Sprintf("%s: %v", name, err)}}
	}
	if !bytes.Equal(item.Bytes, w.Item.Bytes) {
		return []Violation{{Content, fmt.Sprintf("%s differs\n got: %s\nwant: %s", name, item.Bytes, w.Item.Bytes)}}
	}
	return nil
}

func describe(expected []ExpectedEvent) string {
	const maxShown = 3
	text := ""
	for _, w := range expected[:min(len(expected), maxShown)] {
		text += fmt.Sprintf(" %s %s at %s;", w.Type, w.Item.Key(), w.Item.Metadata.ResourceVersion)
	}
	if len(expected) > maxShown {
		text += " …"
	}
	return text
}

// CheckList checks a complete list (all pages) of the matching objects against the history.
func CheckList(h *History, match Matcher, rv uint64, items [][]byte) []Violation {
	return checkState(h, match, rv, items)
}

func checkState(h *History, match Matcher, rv uint64, items [][]byte) []Violation {
	expected, err := h.Snapshot(match, rv)
	if err != nil {
		return []Violation{{Exactness, err.Error()}}
	}
	for i := range min(len(expected), len(items)) {
		item, err := NewItem(items[i])
		if err != nil {
			return []Violation{{Exactness, err.Error()}}
		}
		if !bytes.Equal(item.Bytes, expected[i].Bytes) {
			return []Violation{{Exactness, fmt.Sprintf("item %d at revision %d\n got: %s\nwant: %s", i, rv, item.Bytes, expected[i].Bytes)}}
		}
	}
	if len(items) != len(expected) {
		return []Violation{{Exactness, fmt.Sprintf("%d items at revision %d, want %d", len(items), rv, len(expected))}}
	}
	return nil
}

// CheckFresh checks that a list is not older than a write acknowledged before the list was requested.
func CheckFresh(acknowledged, rv uint64) []Violation {
	if rv < acknowledged {
		return []Violation{{Freshness, fmt.Sprintf("a list at %d was requested after the write at %d", rv, acknowledged)}}
	}
	return nil
}

// CheckProgress checks that the revisions one client saw, in request order, never decrease.
func CheckProgress(revisions []uint64) []Violation {
	for i := 1; i < len(revisions); i++ {
		if revisions[i] < revisions[i-1] {
			return []Violation{{Progress, fmt.Sprintf("%d was observed after %d", revisions[i], revisions[i-1])}}
		}
	}
	return nil
}
