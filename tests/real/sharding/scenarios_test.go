// The scenarios. Each starts from a settled group, and leaves it to its caller to settle again.

package sharding

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
	"weir.dev/tests/real/sharding/internal/history"
)

// firstStart starts the first member. Its children arrive late, so the events of its objects come while their slots are
// syncing, and are dropped. Only the enqueue on opening is left to reconcile them.
func firstStart(g *group) {
	childLists := make(chan struct{})
	m := g.start(faults{childLists: childLists})
	g.awaitStatus(m, "the first claim", func(s status) bool { return s.Syncing == history.Slots })
	g.await("the primary cache", func() error {
		used, err := m.measure()
		must(g.t, err)
		return unless(used.Objects == len(g.objects.permanent), "%v has %d objects", m, used.Objects)
	})
	g.awaitPolls(m, 2)
	if s := m.current(); s.Open > 0 {
		g.t.Errorf("%v opened slots without a list of children", m)
	}
	close(childLists)
	g.awaitBalance()
}

// bothWays runs a scenario that replaces the only member twice: from one language to the other, and back.
func bothWays(replace func(g *group, old *member)) func(*group) {
	return func(g *group) {
		replace(g, g.live()[0])
		g.settle()
		replace(g, g.live()[0])
	}
}

// stuckReconcile blocks a reconcile while its member first gives up half of its slots, and then leaves.
func stuckReconcile(g *group, old *member) {
	g.block(old, ignoresContext)
	newcomer := g.start(faults{})
	g.awaitStatus(newcomer, "half of the slots but the stuck one", func(s status) bool { return s.Open >= history.Slots/2-1 })
	g.awaitReconciles(newcomer)
	g.terminate(old)
	g.awaitStatus(newcomer, "all slots but the stuck one", func(s status) bool { return s.Open >= history.Slots-1 })
	// The manager waits only 30 s for a reconcile that ignores its context.
	old.unblock()
	g.awaitLeft(old)
}

// delayedRelease applies a release after its sender has given up on it. An object of a released slot keeps changing meanwhile.
func delayedRelease(g *group, old *member) {
	name := g.highest(old)
	old.proxy.delaysChange.Store(true)
	g.start(faults{})
	g.await("the delayed release", func() error {
		if old.proxy.hasDelayed() {
			must(g.t, g.objects.change(name))
		}
		return unless(old.proxy.recorded().delayedStatus != 0, "%v has not sent its release twice", old)
	})
	if status := old.proxy.recorded().delayedStatus; status != http.StatusOK {
		g.t.Errorf("the delayed release was not applied: status %d", status)
	}
	g.settle()
	g.leave(old)
}

// laggingServer gives the newcomer a server whose watch cache lacks the old owner's last writes.
func laggingServer(g *group, old *member) {
	lagging := faults{lagsAt: g.objects.list().revision, caughtUp: make(chan struct{})}
	must(g.t, g.objects.change(g.highest(old)))
	g.settle()
	newcomer := g.start(lagging)
	g.awaitBalance()
	g.awaitReconciles(newcomer)
	close(lagging.caughtUp)
	g.leave(old)
}

// scaling goes from one member to six and back, and checks the bounds of a group at rest.
func scaling(g *group) {
	g.grow(6)
	g.settle(g.checkCaches)
	g.checkWatches()
	if modes.IsLong() {
		g.checkLeaseTraffic()
	}
	g.leave(g.live()[:5]...)
}

// rollingUpdate replaces four members as a Deployment with a surge of one does.
func rollingUpdate(g *group) {
	g.grow(4)
	start := time.Now()
	for _, old := range g.live() {
		newcomer := g.start(faults{})
		g.awaitStatus(newcomer, "a newcomer to be ready", func(s status) bool { return s.Joined })
		g.leave(old)
	}
	g.settle()
	g.logTimed("moves per slot in a rolling update", g.history().MovesSince(start))
}

// crash injects a fault into one member of each language, in the middle of a reconcile, and starts replacements. It returns
// when the victims have been evicted.
func (g *group) crash(fault func(*member)) (victims []*member) {
	g.grow(4)
	// The writer is paused so that no other reconcile is caught between its admission and its record.
	g.settle(func(snapshot) {
		for _, p := range g.programs {
			victim := g.liveIn(p.language)[0]
			g.block(victim, ignoresContext)
			victims = append(victims, victim)
		}
		for _, victim := range victims {
			victim.isRetired = true
			g.crashes[victim.current().Name] = time.Now()
			fault(victim)
		}
	})
	g.grow(4)
	return victims
}

func killed(g *group) { g.crash((*member).Kill) }

// frozen stops members past the expiry. When they continue, their watches deliver changes that they must not reconcile.
func frozen(g *group) {
	victims := g.crash(func(m *member) {
		must(g.t, m.Stop())
		m.markStopped()
	})
	for _, m := range victims {
		must(g.t, m.Continue())
		g.awaitFenced(m)
	}
}

func cutOff(g *group) {
	for _, m := range g.crash(func(m *member) { m.proxy.isCut.Store(true) }) {
		g.awaitFenced(m)
	}
}

// outage takes the API from every member, each in the middle of a reconcile, until all are past their deadlines.
func outage(g *group) {
	g.grow(2)
	g.settle(func(snapshot) {
		for _, m := range g.live() {
			g.block(m, endsWithContext)
		}
		for _, m := range g.live() {
			m.proxy.isDown.Store(true)
		}
	})
	for _, m := range g.live() {
		g.awaitStatus(m, "a new name", func(s status) bool { return s.Name != m.blockedAs })
		m.unblock()
	}
	for _, m := range g.live() {
		m.proxy.isDown.Store(false)
	}
	g.awaitBalance()
	for _, m := range g.live() {
		if !m.hasStayedReady() {
			g.t.Errorf("%v was not ready during the outage", m)
		}
	}
}

// deletedLease deletes the Lease. One member cannot see that, and keeps a reconcile running for as long as it may.
func deletedLease(g *group) {
	g.grow(4)
	unaware := g.live()[0]
	g.block(unaware, ignoresContext)
	unaware.isRetired = true
	unaware.proxy.isCut.Store(true)
	before := g.table().Held
	must(g.t, admin.CoordinationV1().Leases(g.namespace).Delete(g.t.Context(), groupName, metav1.DeleteOptions{}))
	for _, m := range g.live() {
		g.awaitStatus(m, "a new name", func(s status) bool { return before[s.Name] == 0 })
	}
	g.awaitFenced(unaware)
}

// awaitFenced waits until the blocked reconcile of a member that lost its place has ended, and the member too. In Go that takes
// an exit. In Rust the reconcile is cancelled, unless the member wakes past its deadline and exits first.
func (g *group) awaitFenced(m *member) {
	g.t.Helper()
	hasRejoined := func() bool { return m.language == "rust" && m.current().Name != m.blockedAs }
	g.await("a member to give up", func() error { return unless(m.hasExited() || hasRejoined(), "%v:\n%s", m, m.Tail()) })
	if hasRejoined() {
		m.unblock()
		g.leave(m)
		return
	}
	g.awaitExit(m, 1)
	if log, _ := os.ReadFile(m.Log); !strings.Contains(string(log), "sharding: exiting at once:") {
		g.t.Errorf("%v exited without saying why:\n%s", m, m.Tail())
	}
}

// tenMembers checks that each of ten members caches its share, and that their table spreads uids evenly.
func tenMembers(g *group) {
	g.grow(10)
	g.settle(g.checkCaches)
	// The bound depends on the number of uids, so they are not the run's objects, but new ones from the apiserver's generator. With
	// 10,000, an even table exceeds it by chance once in 29,000 runs.
	uids := make([]string, 10_000)
	for i := range uids {
		uids[i] = string(uuid.NewUUID())
	}
	g.checkBound("uids of the fullest of 10 members, over the mean", g.table().Imbalance(uids), 1.15)
}

// checkCaches checks that each member caches its share and no more, and that the alert's metric counts its slots.
func (g *group) checkCaches(state snapshot) {
	for _, m := range g.live() {
		objects, children := state.share(g.table(), m.current().Name)
		g.await("caches with the member's share", func() error {
			used, err := m.measure()
			must(g.t, err)
			if m.language == "go" && used.OpenMetric != m.current().Open {
				return fmt.Errorf("%v exports %d open slots", m, used.OpenMetric)
			}
			return unless(used.Objects == objects && used.Children == children,
				"%v has %+v, want %d objects and %d children", m, used, objects, children)
		})
	}
}

func (g *group) checkWatches() {
	for _, m := range g.live() {
		g.await("one watch per member and kind", func() error {
			open := m.proxy.recorded().watches
			return unless(open[primaries] == 1 && open[children] == 1, "%v has the watches %v", m, open)
		})
	}
}

// checkLeaseTraffic counts the requests of a group at rest. A window can hold one more than its length allows.
func (g *group) checkLeaseTraffic() {
	start := time.Now()
	var before []traffic
	for _, m := range g.live() {
		before = append(before, m.proxy.recorded())
	}
	wait.Sleep(g.t.Context(), 20*time.Second)
	gets, patches := 0, 0
	for i, m := range g.live() {
		after := m.proxy.recorded()
		gets = max(gets, after.leaseGets-before[i].leaseGets)
		patches = max(patches, after.leasePatches-before[i].leasePatches)
	}
	seconds := time.Since(start).Seconds()
	g.checkBound("gets of the Lease by one member in 20 s", float64(gets), seconds+1)
	g.checkBound("patches of the Lease by one member in 20 s", float64(patches), seconds/5+1)
}
