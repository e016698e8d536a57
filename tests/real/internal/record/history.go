// Package record records a collection's history from upstream and checks clients' lists and watches against
// it with pure functions. Bytes are compared without kind and apiVersion, which upstream includes in watch
// events but omits from the items of built-in lists.
package record

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"sync"
	"time"

	"weir.dev/tests/real/internal/client"
)

// Item is one object at one revision.
type Item struct {
	client.Object
	Bytes []byte // without kind and apiVersion
}

// Change is one entry of a History. Before is nil for a creation. For a deletion, After is nil and Last is
// the object in upstream's DELETED event, which has the revision of the deletion.
type Change struct {
	RV            uint64
	Before, After *Item
	Last          *Item
}

// History is a collection at one revision and every change since. It grows while a recorder feeds it.
type History struct {
	mu       sync.Mutex
	advanced chan struct{} // closed and replaced when upTo moves
	from     uint64
	upTo     uint64
	base     map[string]*Item
	current  map[string]*Item
	changes  []Change
}

// Matcher reports whether an object matches a client's request.
type Matcher func(client.Object) bool

// All matches every object.
func All(client.Object) bool { return true }

// ExpectedEvent is an event that a client must receive.
type ExpectedEvent struct {
	Type string
	Item Item
}

var typeMeta = regexp.MustCompile(`^\{"kind":"[^"]*","apiVersion":"[^"]*",`)

// NewItem decodes a JSON object and strips its kind and apiVersion.
func NewItem(raw []byte) (*Item, error) {
	object, err := client.ParseObject(raw)
	if err != nil {
		return nil, err
	}
	return &Item{object, typeMeta.ReplaceAll(bytes.Clone(raw), []byte("{"))}, nil
}

// withRevision returns the item with its resourceVersion replaced, as upstream does when an object stops matching a
// selector.
func (i Item) withRevision(rv uint64) Item {
	revision := func(rv any) []byte { return fmt.Appendf(nil, `"resourceVersion":"%v"`, rv) }
	i.Bytes = bytes.Replace(i.Bytes, revision(i.Metadata.ResourceVersion), revision(rv), 1)
	i.Metadata.ResourceVersion = fmt.Sprint(rv)
	return i
}

// NewHistory starts from a list.
func NewHistory(list client.List) (*History, error) {
	h := &History{advanced: make(chan struct{}), from: list.RV(), upTo: list.RV(), base: map[string]*Item{}, current: map[string]*Item{}}
	for _, raw := range list.Items {
		item, err := NewItem(raw)
		if err != nil {
			return nil, err
		}
		h.base[item.Key()], h.current[item.Key()] = item, item
	}
	return h, nil
}

// Add appends the next event of the upstream watch.
func (h *History) Add(event client.Event) error {
	item, err := NewItem(event.Object)
	if err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	rv := item.RV()
	if rv < h.upTo || (rv == h.upTo && event.Type != "BOOKMARK") {
		return fmt.Errorf("upstream's revision did not advance: %d, then %d", h.upTo, rv)
	}
	key := item.Key()
	change := Change{RV: rv, Before: h.current[key]}
	switch event.Type {
	case "ADDED", "MODIFIED":
		change.After = item
		h.current[key] = item
		h.changes = append(h.changes, change)
	case "DELETED":
		change.Last = item
		delete(h.current, key)
		h.changes = append(h.changes, change)
	case "BOOKMARK":
	default:
		return fmt.Errorf("unexpected upstream event %s", event.Line)
	}
	h.upTo = rv
	close(h.advanced)
	h.advanced = make(chan struct{})
	return nil
}

// Await waits until the history reaches a revision.
func (h *History) Await(rv uint64, timeout time.Duration) error {
	deadline := time.After(timeout)
	for {
		h.mu.Lock()
		upTo, advanced := h.upTo, h.advanced
		h.mu.Unlock()
		if upTo >= rv {
			return nil
		}
		select {
		case <-advanced:
		case <-deadline:
			return fmt.Errorf("the history is at revision %d, want %d within %s", upTo, rv, timeout)
		}
	}
}

// Bounds returns the first and last revision that the history covers.
func (h *History) Bounds() (from, upTo uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.from, h.upTo
}

// Changes returns the changes with revisions in (after, upTo].
func (h *History) Changes(after, upTo uint64) []Change {
	h.mu.Lock()
	defer h.mu.Unlock()
	from, _ := slices.BinarySearchFunc(h.changes, after+1, byRevision)
	to, found := slices.BinarySearchFunc(h.changes, upTo, byRevision)
	if found {
		to++
	}
	if from >= to {
		return nil
	}
	return slices.Clone(h.changes[from:to])
}

func byRevision(change Change, rv uint64) int { return cmp.Compare(change.RV, rv) }

// Compact compacts the history so that it starts at the given revision.
func (h *History) Compact(before uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	before = min(before, h.upTo)
	if before <= h.from {
		return
	}
	kept := slices.IndexFunc(h.changes, func(c Change) bool { return c.RV > before })
	if kept < 0 {
		kept = len(h.changes)
	}
	for _, change := range h.changes[:kept] {
		if change.After != nil {
			h.base[change.After.Key()] = change.After
		} else {
			delete(h.base, change.Last.Key())
		}
	}
	h.from, h.changes = before, slices.Clone(h.changes[kept:])
}

// Snapshot is the collection at a revision, in key order.
func (h *History) Snapshot(match Matcher, rv uint64) ([]Item, error) {
	if from, upTo := h.Bounds(); rv < from || rv > upTo {
		return nil, fmt.Errorf("revision %d is outside the history, %d to %d", rv, from, upTo)
	}
	h.mu.Lock()
	state := maps.Clone(h.base)
	h.mu.Unlock()
	for _, change := range h.Changes(0, rv) {
		if change.After != nil {
			state[change.After.Key()] = change.After
		} else {
			delete(state, change.Last.Key())
		}
	}
	var items []Item
	for _, item := range state {
		if match(item.Object) {
			items = append(items, *item)
		}
	}
	slices.SortFunc(items, func(a, b Item) int { return cmp.Compare(a.Key(), b.Key()) })
	return items, nil
}

// Events returns the events in (after, upTo] that a watch of the matching objects must deliver.
func (h *History) Events(match Matcher, after, upTo uint64) []ExpectedEvent {
	var expected []ExpectedEvent
	for _, change := range h.Changes(after, upTo) {
		if w, ok := change.toEvent(match); ok {
			expected = append(expected, w)
		}
	}
	return expected
}

// toEvent converts the change to a watch event: DELETED if the object stops matching, ADDED if it starts to.
func (c Change) toEvent(match Matcher) (ExpectedEvent, bool) {
	before := c.Before != nil && match(c.Before.Object)
	after := c.After != nil && match(c.After.Object)
	switch {
	case before && after:
		return ExpectedEvent{"MODIFIED", *c.After}, true
	case after:
		return ExpectedEvent{"ADDED", *c.After}, true
	case before && c.After == nil:
		return ExpectedEvent{"DELETED", *c.Last}, true
	case before:
		return ExpectedEvent{"DELETED", c.Before.withRevision(c.RV)}, true
	default:
		return ExpectedEvent{}, false
	}
}
