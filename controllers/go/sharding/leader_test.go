// Runs members beside unsharded replicas, with client-go's elector and its default times on a simulated clock.

package sharding

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/klog/v2"

	"weir.dev/controllers/internal/election"
)

// rollout is a group, and the election that its members share with other releases.
type rollout struct {
	*testGroup
	releases bool // a leader releases its lock when it stops
	// unshardedLeaders counts the unsharded replicas that reconcile.
	unshardedLeaders atomic.Int64

	lockMu   sync.Mutex
	record   []byte
	revision int
}

// candidate is one replica's connection to the election.
type candidate struct {
	*rollout
	name     string
	group    string // in its mark
	read     int    // the revision
	failure  atomic.Pointer[error]
	isLeader atomic.Bool
	stop     context.CancelFunc
}

func (c *candidate) Identity() string   { return c.name }
func (c *candidate) Describe() string   { return "the election" }
func (c *candidate) RecordEvent(string) {}

func (c *candidate) Get(context.Context) (record *resourcelock.LeaderElectionRecord, raw []byte, err error) {
	c.lockMu.Lock()
	defer c.lockMu.Unlock()
	if failure := c.failure.Load(); failure != nil {
		return nil, nil, *failure
	} else if c.read = c.revision; c.record == nil {
		return nil, nil, apierrors.NewNotFound(leases, "leader")
	}
	err = json.Unmarshal(c.record, &record)
	return record, c.record, err
}

func (c *candidate) Create(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	return c.Update(ctx, record)
}

func (c *candidate) Update(_ context.Context, record resourcelock.LeaderElectionRecord) (err error) {
	c.lockMu.Lock()
	defer c.lockMu.Unlock()
	if failure := c.failure.Load(); failure != nil {
		return *failure
	} else if c.read != c.revision {
		return apierrors.NewConflict(leases, "leader", nil)
	}
	c.revision++
	c.read = c.revision
	c.record, err = json.Marshal(record)
	return err
}

// campaign calls lead with 1 when the replica begins to lead, and with -1 when it ends.
func (c *candidate) campaign(lock resourcelock.Interface, lead func(int64)) {
	ctx, stop := context.WithCancel(klog.NewContext(c.t.Context(), klog.Logger{}))
	c.stop = stop
	go leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
		Lock: lock, LeaseDuration: 15 * time.Second, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second, ReleaseOnCancel: c.releases,
		Callbacks: leaderelection.LeaderCallbacks{OnStoppedLeading: func() {}, OnStartedLeading: func(ctx context.Context) {
			c.isLeader.Store(true)
			lead(1)
			<-ctx.Done()
			lead(-1)
			c.isLeader.Store(false)
		}},
	})
}

func (r *rollout) unsharded(name string) *candidate {
	c := &candidate{rollout: r, name: name}
	c.campaign(c, func(change int64) { r.unshardedLeaders.Add(change) })
	return c
}

type replica struct {
	member  *testMember
	elector *candidate
}

func (r *rollout) sharded(name string, prepare ...func(*candidate)) replica {
	c := &candidate{rollout: r, name: name, group: "group"}
	for _, step := range prepare {
		step(c)
	}
	lock := election.NewLock(c.group, election.Times{Lease: 15 * time.Second, Retry: 2 * time.Second, Expiry: election.Expiry})
	lock.Interface = c
	c.campaign(lock, func(int64) {})
	return replica{r.start(name, func(m *testMember) { m.election = lock }), c}
}

// terminate stops the member before its elector, as a manager does.
func (p replica) terminate() {
	p.member.stop()
	<-p.member.done
	p.elector.stop()
}

func (r *rollout) open() (count int) {
	for _, m := range r.members {
		count += m.Status().Open
	}
	return count
}

// passApart fails if a slot is ever open beside an unsharded leader. It returns the fewest slots that were open.
func (r *rollout) passApart(seconds int) (fewest int) {
	r.t.Helper()
	fewest = slotCount
	for range seconds {
		r.pass(1)
		if fewest = min(fewest, r.open()); r.open() > 0 && r.unshardedLeaders.Load() > 0 {
			r.t.Fatalf("%d slots are open beside an unsharded leader", r.open())
		}
	}
	return fewest
}

func inRollout(t *testing.T, test func(*testing.T, *rollout)) {
	for _, releases := range []bool{false, true} {
		t.Run(fmt.Sprint("ReleaseOnCancel=", releases), func(t *testing.T) {
			inGroup(t, func(t *testing.T, g *testGroup) { test(t, &rollout{testGroup: g, releases: releases}) })
		})
	}
}

func TestFirstShardedReleaseAndItsRollbackAreRollingUpdates(t *testing.T) {
	inRollout(t, func(t *testing.T, r *rollout) {
		old := []*candidate{r.unsharded("old-1")}
		r.passApart(1)
		old = append(old, r.unsharded("old-2"))
		var replicas []replica
		for i, replaced := range old {
			replicas = append(replicas, r.sharded(fmt.Sprint("new-", i)))
			if r.passApart(3); !replicas[i].member.Status().Joined {
				t.Fatal("the rollout would wait for ever")
			}
			r.passApart(30)
			replaced.stop()
			synctest.Wait() // for its release, which the next replica would otherwise race with
		}
		r.passApart(45)
		r.expectOpen([]int{128, 128}, replicas[0].member, replicas[1].member)

		r.unsharded("back-1")
		r.unsharded("back-2")
		r.passApart(5)
		if replicas[1].elector.isLeader.Load() {
			replicas[0], replicas[1] = replicas[1], replicas[0]
		}
		replicas[0].terminate()
		r.passApart(3)
		if fewest := r.passApart(120); fewest != slotCount {
			t.Fatalf("%d slots stayed open while the leader was replaced", fewest)
		}
		replicas[1].terminate()
		if r.passApart(55); r.unshardedLeaders.Load() != 1 {
			t.Error("the unsharded release does not lead")
		}
	})
}

func TestMembersThatLoseSightOfTheElectionStopBeforeAnUnshardedReplicaLeads(t *testing.T) {
	inRollout(t, func(t *testing.T, r *rollout) {
		replicas := []replica{r.sharded("a"), r.sharded("b")}
		r.passApart(30)
		r.expectOpen([]int{128, 128}, replicas[0].member, replicas[1].member)
		r.unsharded("old")
		for _, p := range replicas {
			p.elector.failure.Store(new(errors.New("cut off")))
		}
		if r.passApart(60); r.unshardedLeaders.Load() != 1 {
			t.Fatal("the unsharded replica does not lead")
		}
		// The table still lists both, which must not pass for a working group.
		for _, p := range replicas {
			p.elector.failure.Store(nil)
		}
		late := r.sharded("c")
		if r.passApart(60); !late.member.Status().Joined {
			t.Error("a member that waits is not ready")
		}
	})
}

func TestFollowerOutlivesAnOutageAndItsLeader(t *testing.T) {
	inRollout(t, func(t *testing.T, r *rollout) {
		leader := r.sharded("leader")
		r.passApart(1)
		follower := r.sharded("follower")
		r.passApart(30)
		for _, p := range []replica{leader, follower} {
			p.member.isCut.Store(true)
			p.elector.failure.Store(new(errors.New("an outage")))
		}
		if r.passApart(100); !follower.member.Status().Joined || follower.member.exited.Load() {
			t.Fatal("the follower is not ready")
		}
		follower.member.isCut.Store(false)
		follower.elector.failure.Store(nil)
		r.passApart(30)
		r.expectOpen([]int{256}, follower.member)
	})
}

func TestLockOutlastsALeaseDurationThatItWasNotGiven(t *testing.T) {
	c := &candidate{rollout: &rollout{}}
	lock := election.NewLock("group", election.Times{Lease: 15 * time.Second, Retry: 2 * time.Second, Expiry: election.Expiry})
	lock.Interface = c
	// The second record is a release, which must not shorten the time that followers rely on.
	for _, seconds := range []int{100, 1} {
		if err := lock.Update(t.Context(), resourcelock.LeaderElectionRecord{LeaseDurationSeconds: seconds}); err != nil {
			t.Fatal(err)
		}
		if stored, _, err := c.Get(t.Context()); err != nil || stored.LeaseDurationSeconds != 130 {
			t.Errorf("the record for %d s is %+v (%v)", seconds, stored, err)
		}
	}
}

func TestMemberWorksInAProgramThatMayNotElectALeader(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		r := &rollout{testGroup: g}
		var denial error = apierrors.NewForbidden(leases, "leader", errors.New("no"))
		p := r.sharded("a", func(c *candidate) { c.failure.Store(&denial) })
		if r.passApart(19); p.member.Status().Joined {
			t.Error("a brief denial let the member join")
		}
		r.passApart(11)
		r.expectOpen([]int{256}, p.member)
	})
}

func TestMemberWorksUnderALeaderOfAnotherGroup(t *testing.T) {
	inRollout(t, func(t *testing.T, r *rollout) {
		other := r.sharded("other", func(c *candidate) { c.group = "another" })
		r.passApart(1)
		// Only its elector concerns this group.
		other.member.stop()
		<-other.member.done
		p := r.sharded("a")
		r.unsharded("old")
		r.passApart(30)
		r.expectOpen([]int{256}, p.member)
		other.elector.stop()
		if fewest := r.passApart(60); fewest != slotCount || !p.elector.isLeader.Load() {
			t.Errorf("%d slots stayed open while the leader was replaced, or the member does not lead", fewest)
		}
	})
}
