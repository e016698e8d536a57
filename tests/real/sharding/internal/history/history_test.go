// The checker against small histories with one fault each.

package history

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// uid has the FNV-1a 64 hash 0xaf63dc4c8601ec8c.
const (
	uid  = "a"
	slot = 0xaf
)

func at(second int) time.Time { return time.Unix(1000+int64(second), 0) }

// table gives the slot to an owner in a patch that takes a second.
func table(author, owner string, sent int) Table {
	t := Table{Author: author, Sent: at(sent), Answered: at(sent + 1)}
	t.Owners[slot] = owner
	return t
}

// run is a reconcile that takes a second.
func run(member string, start int, read, wrote Revisions) Reconcile {
	return Reconcile{Member: member, Name: "x", UID: uid, Start: at(start), End: at(start + 1), Returned: true, Read: read, Wrote: wrote}
}

// handOver is a correct history: a creates the child, misses its own write once, and releases the slot to b.
func handOver() History {
	return History{
		Tables: []Table{table("a", placeholder, 0), table("a", "a", 2), table("a", "", 20), table("b", "b", 22)},
		Reconciles: []Reconcile{
			run("a", 5, Revisions{1, 0}, Revisions{3, 2}),
			run("a", 7, Revisions{1, 0}, Revisions{}),
			run("a", 9, Revisions{3, 2}, Revisions{5, 4}),
			run("b", 25, Revisions{5, 4}, Revisions{}),
		},
	}
}

func TestCheck(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*History)
		want   []Promise
	}{
		"a hand-over":                 {func(*History) {}, nil},
		"a reconcile before a claim":  {func(h *History) { h.Reconciles[0].Start = at(2) }, []Promise{OneOwner}},
		"a release without draining":  {func(h *History) { h.Reconciles[2].End = at(21) }, []Promise{OneOwner}},
		"an overlap, outside tenure":  {func(h *History) { h.Reconciles[1].End = at(30) }, []Promise{OneOwner, OneOwner}},
		"a reconcile by a non-member": {func(h *History) { h.Reconciles[3].Member = "c" }, []Promise{OneOwner}},
		"a reconcile up to an eviction": {func(h *History) {
			h.Tables[2].Author, h.Reconciles[2].End = "b", at(21)
		}, nil},
		"a reconcile after an eviction": {func(h *History) {
			h.Tables[2].Author, h.Reconciles[2].End = "b", at(22)
		}, []Promise{OneOwner}},
		"a reconcile under a deleted Lease": {func(h *History) {
			h.Tables[2] = table("b", placeholder, 6)
		}, nil},
		"a stale object":        {func(h *History) { h.Reconciles[3].Read.Object = 3 }, []Promise{FreshTakeOver}},
		"a stale child":         {func(h *History) { h.Reconciles[3].Read.Child = 2 }, []Promise{FreshTakeOver}},
		"a child left behind":   {func(h *History) { h.Reconciles[3].Read.Child = 0 }, []Promise{MoveIsNoDelete}},
		"a child dropped":       {func(h *History) { h.Reconciles[1].Read.Child, h.Reconciles[2].Read.Child = 2, 0 }, []Promise{MoveIsNoDelete}},
		"an object dropped":     {func(h *History) { h.Reconciles[2].Read = Revisions{} }, []Promise{MoveIsNoDelete}},
		"a reconcile cut short": {func(h *History) { h.Reconciles[3].Read, h.Reconciles[3].Returned = Revisions{}, false }, nil},
		"a read that failed":    {func(h *History) { h.Reconciles[3].Read, h.Reconciles[3].Failed = Revisions{}, true }, nil},
		"an object deleted": {func(h *History) {
			h.Reconciles[3].Read, h.Deleted = Revisions{}, map[string]time.Time{"x": at(24)}
		}, nil},
		"an object deleted later": {func(h *History) {
			h.Reconciles[3].Read, h.Deleted = Revisions{}, map[string]time.Time{"x": at(27)}
		}, []Promise{MoveIsNoDelete}},
	} {
		h := handOver()
		test.change(&h)
		var got []Promise
		for _, v := range h.Check() {
			got = append(got, v.Promise)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, h.Check(), test.want)
		}
	}
}

func TestLostChanges(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*History, *Object)
		lost   int
	}{
		"the latest state":   {func(*History, *Object) {}, 0},
		"a newer object":     {func(_ *History, o *Object) { o.Object = 6 }, 1},
		"a newer child":      {func(_ *History, o *Object) { o.Child = 6 }, 1},
		"a failed reconcile": {func(h *History, _ *Object) { h.Reconciles[3].Failed = true }, 1},
		"a further write":    {func(h *History, _ *Object) { h.Reconciles[3].Wrote.Child = 6 }, 1},
		"a free slot":        {func(h *History, _ *Object) { h.Tables = append(h.Tables, table("b", "", 30)) }, 1},
		"a slot claimed again": {func(h *History, _ *Object) {
			h.Tables = append(h.Tables, table("b", "", 30), table("b", "b", 32))
		}, 1},
	} {
		h, object := handOver(), Object{Name: "x", UID: uid, Revisions: Revisions{5, 4}}
		test.change(&h, &object)
		if got := h.LostChanges([]Object{object}); len(got) != test.lost {
			t.Errorf("%s: got %v, want %d", name, got, test.lost)
		}
	}
}

func TestMeasurements(t *testing.T) {
	h := handOver()
	crashes := map[string]time.Time{"a": at(12)}
	permanent := []Object{{Name: "x", UID: uid}}
	if release, _ := h.Unserved([]Object{{Name: "y"}}, crashes); release.Count != 0 {
		t.Errorf("without a permanent object in the slot: got %v", release)
	}
	if release, crash := h.Unserved(permanent, crashes); release != (Gaps{1, 4 * time.Second, at(21), 2 * time.Second}) || crash.Count != 0 {
		t.Errorf("after a release: got %v and %v", release, crash)
	}
	h.Tables[2].Author = "b"
	if release, crash := h.Unserved(permanent, crashes); crash != (Gaps{1, 13 * time.Second, at(12), 11 * time.Second}) || release.Count != 0 {
		t.Errorf("after an eviction: got %v and %v", release, crash)
	}
	if got := h.MovesSince(at(10)); got != 1.0/Slots {
		t.Errorf("got %v moves per slot, want one move in all", got)
	}
}

func lease(members string) []byte {
	return fmt.Appendf(nil, `{"metadata":{"resourceVersion":"7","annotations":{"weir.dev/slots":%q}}}`, `{"members":{`+members+`}}`)
}

func TestParseLease(t *testing.T) {
	got, err := ParseLease(lease(`"a":{"slots":"0-127"},"b":{"slots":"128-200,255"},"c":{"slots":""}`))
	if err != nil || got.Revision != 7 || fmt.Sprint(got.Held) != "map[a:128 b:74 c:0]" || got.Owners[255] != "b" || got.Owners[201] != "" {
		t.Errorf("got %+v, %v", got, err)
	}
	if imbalance := got.Imbalance([]string{uid, uid}); imbalance != 3 {
		t.Errorf("one of three members holds everything, but the imbalance is %v", imbalance)
	}
	for _, members := range []string{`"a":{"slots":"0-5"},"b":{"slots":"5"}`, `"a":{"slots":"256"}`, `"a":{"slots":"3-1"}`} {
		if _, err := ParseLease(lease(members)); err == nil {
			t.Errorf("%s was accepted", members)
		}
	}
}
