// Checks an informer that has been widened: what its handlers see of a move, and when it lists.

package sharding

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"

	"weir.dev/controllers/internal/whole"
)

func TestWidenedInformerListsOnlyForASlotThatComes(t *testing.T) {
	s := startInformer(t, Primary)
	s.serve(nil, inSlot("a", 1, "1"), inSlot("b", 2, "2"))
	s.informer.(whole.Informer).Widen()
	next(t, s.lists)
	next(t, s.watches)

	s.own("1")
	expect(t, s.opened, "1 [a b]")
	expect(t, s.events, "add a@1 in 1")
	next(t, s.lists)
	next(t, s.watches)

	s.own("")
	expect(t, s.events, "move a@1 in 1")
	if next(t, s.watches); len(s.lists) > 0 {
		t.Error("it has listed for a slot that has gone")
	}
}

func TestListHoldsNoCopyOfWhatIsInTheStore(t *testing.T) {
	listed := inSlot("a", 1, "1")
	listed.Data = map[string]string{"large": "value"}
	f := &feed{source: &source{blank: &corev1.ConfigMap{}, delivered: map[string]delivery{"a": {version: versionOf(listed)}}}}
	if kept := f.stubIfDelivered(listed).(*corev1.ConfigMap); kept.Data != nil || versionOf(kept) != versionOf(listed) {
		t.Errorf("an unchanged object is kept as %v", kept)
	}
	if listed.ResourceVersion = "2"; f.stubIfDelivered(listed) != listed {
		t.Error("a changed object is not kept")
	}
}

func TestFailuresCountOnlyWhileTheMemberHasSlots(t *testing.T) {
	s := &scripted{t: t, member: newMember(nil, "a", Options{})}
	s.member.state.times.syncLimit = 0
	failing := &source{member: s.member, progress: &progress{}}
	if failing.report(errors.New("outage")); s.member.broken != nil {
		t.Errorf("without slots: %v", s.member.broken)
	}
	s.own("1")
	if failing.report(errors.New("outage")); s.member.broken == nil {
		t.Error("with a slot, the member goes on")
	}
}

func TestEventThatOvertakesAMoveBringsThatMoveFirst(t *testing.T) {
	for want, c := range map[string]struct {
		before, after Slots
		event         func(*view)
	}{
		"add, delete moved=false":     {Slots{}, Slots{}.with(1), func(v *view) { v.OnUpdate(childOf(1, "1"), childOf(2, "2")) }},
		"add, update":                 {Slots{}, Slots{}.with(1), func(v *view) { v.OnUpdate(childOf(1, "1"), childOf(1, "2")) }},
		"add, delete moved=true":      {Slots{}.with(1), Slots{}, func(v *view) { v.OnDelete(childOf(1, "2")) }},
		"add, delete moved=true, add": {Slots{}.with(1), Slots{}.with(2), func(v *view) { v.OnUpdate(childOf(1, "1"), childOf(2, "2")) }},
	} {
		var events []string
		s := &source{key: Owned}
		s.part.Store(&c.before)
		v := s.newView(cache.ResourceEventHandlerFuncs{
			AddFunc:    func(any) { events = append(events, "add") },
			UpdateFunc: func(_, _ any) { events = append(events, "update") },
			DeleteFunc: func(o any) { events = append(events, fmt.Sprint("delete moved=", Moved(o))) },
		})
		v.OnAdd(childOf(1, "1"), true)
		s.part.Store(&c.after)
		c.event(v)
		v.followPart()
		if got := strings.Join(events, ", "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
