// Checks that a wake, or one in its place, reaches the object's member.

package sharding

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// wakeCounter counts the wakes of an object in a slot of one member.
type wakeCounter struct {
	object metav1.ObjectMeta
	count  atomic.Int64
}

func countWakes(m *testMember, age time.Duration) *wakeCounter {
	c := &wakeCounter{}
	m.mu.Lock()
	for slot := range m.open.lowest(1).all() {
		c.object = metav1.ObjectMeta{UID: uidIn(slot), CreationTimestamp: metav1.NewTime(time.Now().Add(-age))}
	}
	m.mu.Unlock()
	m.OnWake(func(w Wake) {
		if w.Has(&c.object) || w.MayHave(&c.object) {
			c.count.Add(1)
		}
	})
	return c
}

func otherUIDIn(slot uint8) types.UID {
	for n := 0; ; n++ {
		if uid := types.UID(fmt.Sprint(n, "-another-uid")); SlotOf(uid) == slot {
			return uid
		}
	}
}

func withOwnedKind(m *testMember) { m.caches[&progress{epoch: 1 << 32}] = true }

func TestWakeArrivesOnceAlsoAfterAFailedPatch(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		a, b := g.start("a"), g.start("b")
		g.pass(40)
		old, bystander := countWakes(b, time.Hour), countWakes(b, time.Minute)
		bystander.object.UID = otherUIDIn(SlotOf(old.object.UID))
		a.Wake(old.object.UID)
		g.pass(30)
		if got := old.count.Load(); got != 1 {
			t.Fatalf("the object was woken %d times", got)
		}

		a.Wake(old.object.UID)
		a.refusesPatches.Store(true)
		g.pass(7)
		a.refusesPatches.Store(false)
		g.pass(30)
		if got := old.count.Load(); got != 2 || bystander.count.Load() != 0 {
			t.Errorf("the object was woken %d times, and another of its slot %d times", got, bystander.count.Load())
		}
	})
}

func TestWakeIsNotLostBehindAPatchThatOnlySeemedToFail(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		a, b := g.start("a"), g.start("b")
		g.pass(40)
		first, second := countWakes(b, time.Minute), countWakes(b, time.Minute)
		second.object.UID = otherUIDIn(SlotOf(first.object.UID))
		a.losesPatches.Store(true)
		a.Wake(first.object.UID)
		g.passUntil("b has read the failed patch", func() bool { return first.count.Load() > 0 })

		// b reads no heartbeat until the one after the repeated patch. If that takes too long, it opens its slots again.
		b.OnOpen(func(opened Slots) {
			if opened.Has(SlotOf(second.object.UID)) {
				second.count.Add(1)
			}
		})
		// OnOpen has also reported the slots that are open now.
		second.count.Store(0)
		b.isRefused.Store(true)
		a.Wake(second.object.UID)
		a.losesPatches.Store(false)
		patches := a.patches.Load()
		g.passUntil("a has sent two patches", func() bool { return a.patches.Load() >= patches+2 })
		b.isRefused.Store(false)
		if g.pass(30); second.count.Load() == 0 {
			t.Error("the second object was not enqueued")
		}
	})
}

func TestRecentObjectsAndThenAllAreSweptWhenAnotherSlotHasMoved(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		a, b := g.start("a", withOwnedKind), g.start("b", withOwnedKind)
		g.start("c", withOwnedKind)
		g.pass(800)
		recent, old := countWakes(b, time.Minute), countWakes(b, time.Hour)
		a.isCut.Store(true)
		g.pass(12)
		early := recent.count.Load()
		g.pass(50)
		if late := recent.count.Load(); early != 0 || late == 0 || late > 2 || old.count.Load() != 0 {
			t.Errorf("the recent object was woken %d times before the move and %d in all, the old one %d times", early, late, old.count.Load())
		}
		if g.pass(1300); old.count.Load() != 1 {
			t.Errorf("the old object was woken %d times in the end", old.count.Load())
		}
	})
}

func TestManyWakesAllArriveInHeartbeatsOfBoundedSize(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		a := g.start("a")
		g.pass(30)
		for i := range 3 * maxWoken {
			a.Wake(types.UID(fmt.Sprint(i, "-uid")))
		}
		var woken atomic.Int64
		a.OnWake(func(w Wake) {
			if woken.Add(int64(len(w.hashes))); len(w.hashes) > maxWoken {
				t.Errorf("a heartbeat has %d objects", len(w.hashes))
			}
		})
		if g.pass(30); woken.Load() != 3*maxWoken {
			t.Errorf("%d objects were woken", woken.Load())
		}
	})
}

func TestRecentObjectsAreWokenAtMostOnceInThirtySeconds(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		a := g.start("a")
		g.pass(30)
		recent := countWakes(a, time.Minute)
		for range 25 {
			a.mu.Lock()
			a.unsentWake.suspect = allSlots
			a.mu.Unlock()
			g.pass(1)
		}
		during := recent.count.Load()
		if g.pass(90); during != 1 || recent.count.Load() != 2 {
			t.Errorf("the object was woken %d times at first, and %d times in all", during, recent.count.Load())
		}
	})
}
