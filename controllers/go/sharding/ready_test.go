// Checks when a replica is ready, on a simulated clock.

package sharding

import (
	"fmt"
	"slices"
	"testing"
)

// notRunning returns a member whose program has called Join, and has not come to Run.
func (g *testGroup) notRunning() *testMember {
	m := &testMember{group: g}
	m.Member = newMember(m, "starting", Options{Group: "group"})
	if err := m.checkLease(g.t.Context()); err != nil {
		g.t.Fatal(err)
	}
	return m
}

// secondsUntilReady probes once a second.
func (g *testGroup) secondsUntilReady(m *testMember) (seconds int) {
	for ; m.Ready(g.t.Context()) != nil; seconds++ {
		if seconds > 100 {
			g.t.Fatal("the replica is not ready")
		}
		g.pass(1)
	}
	return seconds
}

func TestReplicaWaitsForItsJoinOnlyWhileOthersAreAlive(t *testing.T) {
	for name, c := range map[string]struct {
		before, after func(other, starting *testMember)
		seconds       int
	}{
		"the other is alive":    {seconds: 60},
		"the other has left":    {before: func(other, _ *testMember) { other.stop() }},
		"the other leaves":      {after: func(other, _ *testMember) { other.stop() }, seconds: 1},
		"the other has crashed": {before: func(other, _ *testMember) { other.isCut.Store(true) }, seconds: 12},
		"an outage":             {after: func(_, starting *testMember) { starting.isRefused.Store(true) }, seconds: 60},
	} {
		t.Run(name, func(t *testing.T) {
			inGroup(t, func(t *testing.T, g *testGroup) {
				if seconds := g.secondsUntilReady(g.notRunning()); seconds != 0 {
					t.Errorf("without a Lease it is ready after %d s", seconds)
				}
				other := g.start("other")
				g.pass(25)
				if c.before != nil {
					c.before(other, nil)
				}
				g.pass(1)
				starting := g.notRunning()
				if c.after != nil {
					c.after(other, starting)
				}
				if seconds := g.secondsUntilReady(starting); seconds != c.seconds {
					t.Errorf("it is ready after %d s, want %d", seconds, c.seconds)
				}
				g.start("later")
				g.pass(5)
				if err := starting.Ready(t.Context()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestMemberIsReadyThroughAnOutageAndNotAfterRun(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		g.start("other")
		g.pass(25)
		m := g.start("member")
		g.secondsUntilReady(m)
		m.isRefused.Store(true)
		for range 90 {
			if g.pass(1); m.Ready(t.Context()) != nil {
				t.Fatal("the member is not ready in an outage")
			}
		}
		m.stop()
		if <-m.done; m.Ready(t.Context()) == nil {
			t.Error("the member is ready after Run")
		}
	})
}

// The update stops an old replica as soon as a new one is ready. A new replica joins only once it has seen a leader renew, and
// the update stops the leaders first.
func TestRollingUpdateNeverLeavesOneMemberWithAllSlots(t *testing.T) {
	for _, size := range []int{2, 3} {
		t.Run(fmt.Sprint(size, " replicas"), func(t *testing.T) {
			inRollout(t, func(t *testing.T, r *rollout) {
				var old []replica
				for i := range size {
					old = append(old, r.sharded(fmt.Sprint("old-", i)))
				}
				r.pass(40)
				passSecond := func() {
					r.pass(1)
					for _, m := range r.members {
						if s := m.Status(); s.Open+s.Syncing == slotCount {
							t.Fatalf("%s has all slots", m.Name())
						}
					}
				}
				for len(old) > 0 {
					added := r.sharded(fmt.Sprint("new-", len(old)))
					for added.member.Ready(t.Context()) != nil {
						passSecond()
					}
					next := max(0, slices.IndexFunc(old, func(p replica) bool { return p.elector.isLeader.Load() }))
					old[next].terminate()
					old = slices.Delete(old, next, next+1)
				}
				for range 30 {
					passSecond()
				}
				if r.open() != slotCount {
					t.Errorf("%d slots are open", r.open())
				}
			})
		})
	}
}
