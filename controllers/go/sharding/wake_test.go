// Checks that a wake, or one in its place, reaches the object's member.

package sharding

import (
	"sync/atomic"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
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
		if w.Has(&c.object) {
			c.count.Add(1)
		}
	})
	return c
}

func withOwnedKind(m *testMember) { m.caches[&progress{epoch: 1 << 32}] = true }

func TestWakeArrivesOnceAlsoAfterAFailedPatch(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		a, b := g.start("a"), g.start("b")
		g.pass(40)
		old := countWakes(b, time.Hour)
		a.Wake(&old.object)
		g.pass(30)
		if got := old.count.Load(); got != 1 {
			t.Fatalf("the object was woken %d times", got)
		}

		a.Wake(&old.object)
		a.refusesPatches.Store(true)
		g.pass(7)
		a.refusesPatches.Store(false)
		g.pass(30)
		if got := old.count.Load(); got != 2 {
			t.Errorf("the object was woken %d times", got)
		}
	})
}

func TestRecentObjectsAreWokenWhenAnotherSlotHasMoved(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		a, b := g.start("a", withOwnedKind), g.start("b", withOwnedKind)
		g.start("c", withOwnedKind)
		g.pass(60)
		recent, old := countWakes(b, time.Minute), countWakes(b, time.Hour)
		a.isCut.Store(true)
		g.pass(12)
		early := recent.count.Load()
		g.pass(25)
		if late := recent.count.Load(); early != 0 || late == 0 || old.count.Load() != 0 {
			t.Errorf("the recent object was woken %d times before the move and %d in all, the old one %d times", early, late, old.count.Load())
		}
	})
}
