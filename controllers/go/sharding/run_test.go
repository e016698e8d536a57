// Runs members against a Lease in memory, with the real times on a simulated clock.

package sharding

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/klog/v2"

	"weir.dev/controllers/internal/election"
)

var leases = coordinationv1.Resource("leases")

// testGroup is the stored Lease and the members that use it.
type testGroup struct {
	t       *testing.T
	mu      sync.Mutex
	stored  []byte
	created int
	members []*testMember
}

// testMember is a member and its connection to the Lease.
type testMember struct {
	*Member
	group                          *testGroup
	isCut, isRefused, losesChanges atomic.Bool
	refusesPatches, losesPatches   atomic.Bool
	gets, patches                  atomic.Int64
	exited                         atomic.Bool
	election                       *election.Lock
	stop                           context.CancelFunc
	done                           chan struct{}
	result                         error
}

func (g *testGroup) decoded() (l *coordinationv1.Lease, err error) {
	if g.stored == nil {
		return nil, apierrors.NewNotFound(leases, "group")
	}
	err = json.Unmarshal(g.stored, &l)
	return l, err
}

func (m *testMember) Get(ctx context.Context, _ string, _ metav1.GetOptions) (*coordinationv1.Lease, error) {
	if m.gets.Add(1); m.isCut.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	} else if m.isRefused.Load() {
		return nil, apierrors.NewServiceUnavailable("no")
	}
	m.group.mu.Lock()
	defer m.group.mu.Unlock()
	return m.group.decoded()
}

func (m *testMember) Create(_ context.Context, l *coordinationv1.Lease, _ metav1.CreateOptions) (*coordinationv1.Lease, error) {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stored != nil {
		return nil, apierrors.NewAlreadyExists(leases, l.Name)
	}
	g.created++
	l.UID = types.UID(fmt.Sprint("lease-", g.created))
	g.stored, _ = json.Marshal(l)
	return g.decoded()
}

func (m *testMember) Patch(_ context.Context, name string, _ types.PatchType, body []byte, _ metav1.PatchOptions, _ ...string) (*coordinationv1.Lease, error) {
	g := m.group
	if m.patches.Add(1); m.refusesPatches.Load() {
		return nil, apierrors.NewServiceUnavailable("no")
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stored == nil {
		return g.decoded()
	}
	patch, err := jsonpatch.DecodePatch(body)
	if err != nil {
		return nil, err
	}
	patched, err := patch.Apply(g.stored)
	if err != nil {
		return nil, apierrors.NewInvalid(schema.GroupKind{}, name, nil)
	}
	g.stored = patched
	if m.losesPatches.Load() || m.losesChanges.Load() && strings.Contains(string(body), `"replace"`) {
		return nil, context.DeadlineExceeded
	}
	return g.decoded()
}

func (g *testGroup) start(name string, prepare ...func(*testMember)) *testMember {
	m := &testMember{group: g, done: make(chan struct{})}
	m.Member = newMember(m, name, Options{Group: "group"})
	m.exit = func(string) { m.exited.Store(true) }
	for _, step := range prepare {
		step(m)
	}
	ctx, stop := context.WithCancel(klog.NewContext(election.With(context.Background(), m.election), klog.Logger{}))
	m.stop = stop
	go func() {
		defer close(m.done)
		m.result = m.Run(ctx)
	}()
	g.t.Cleanup(func() {
		m.isCut.Store(false)
		stop()
		<-m.done
	})
	g.members = append(g.members, m)
	return m
}

// pass advances the clock, and fails if two living members ever admit or run reconciles in one slot.
func (g *testGroup) pass(seconds int) {
	g.t.Helper()
	for range 10 * seconds {
		time.Sleep(100 * time.Millisecond)
		synctest.Wait()
		var taken Slots
		for _, m := range g.members {
			m.mu.Lock()
			served := m.open.union(m.state.busy)
			m.mu.Unlock()
			if m.exited.Load() {
				continue
			}
			if shared := taken.intersect(served); shared.Len() > 0 {
				g.t.Fatalf("slots %v have two owners", shared)
			}
			taken = taken.union(served)
		}
	}
}

// passUntil advances the clock until the condition holds, for at most a minute.
func (g *testGroup) passUntil(description string, condition func() bool) {
	g.t.Helper()
	for range 60 {
		if g.pass(1); condition() {
			return
		}
	}
	g.t.Fatalf("timed out waiting until %s", description)
}

func (g *testGroup) expectOpen(want []int, of ...*testMember) {
	g.t.Helper()
	var got []int
	for _, m := range of {
		got = append(got, m.Status().Open)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		g.t.Fatalf("open slots are %v, want %v", got, want)
	}
}

func inGroup(t *testing.T, test func(*testing.T, *testGroup)) {
	synctest.Test(t, func(t *testing.T) { test(t, &testGroup{t: t}) })
}

// uidIn returns a uid of the slot.
func uidIn(slot uint8) types.UID {
	for n := 0; ; n++ {
		if uid := types.UID(fmt.Sprint(n, "-uid-of-an-object")); SlotOf(uid) == slot {
			return uid
		}
	}
}

func TestGroupGrowsAndShrinks(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		a := g.start("a")
		g.pass(20)
		if s := a.Status(); s != (Status{Joined: true, Members: 1}) {
			t.Fatalf("before the placeholder expires the status is %+v", s)
		}
		g.pass(4)
		g.expectOpen([]int{256}, a)

		b := g.start("b")
		c := g.start("c")
		g.pass(16)
		g.expectOpen([]int{85, 85, 86}, a, b, c)

		a.gets.Store(0)
		a.patches.Store(0)
		if g.pass(50); a.gets.Load() > 51 || a.patches.Load() > 11 {
			t.Errorf("%d gets and %d patches in 50 s at rest", a.gets.Load(), a.patches.Load())
		}

		a.stop()
		b.stop()
		g.pass(3)
		g.expectOpen([]int{0, 0, 256}, a, b, c)
		<-a.done
		if must(t, a.result); a.Status().Joined || strings.Contains(string(g.stored), heartbeatPrefix+"a") {
			t.Errorf("a has not left: %s", g.stored)
		}
	})
}

func TestRunningReconcileHoldsBackItsSlotOnly(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		a := g.start("a")
		g.pass(24)
		first, _ := a.Admit(uidIn(200))
		second, ok := a.Admit(uidIn(200))
		if !ok {
			t.Fatal("an open slot admits nothing")
		}
		defer second()
		first()
		first()
		b := g.start("b")
		a.stop()
		g.pass(40)
		g.expectOpen([]int{0, 255}, a, b)
		if _, ok := a.Admit(uidIn(200)); ok || a.Status().Draining != 1 || a.exited.Load() {
			t.Fatalf("admitted: %v, status %+v", ok, a.Status())
		}
		second()
		g.pass(3)
		g.expectOpen([]int{256}, b)
	})
}

// reconcile admits a reconcile in an open slot of the member. It returns when it is cancelled, unless it is stuck.
func (m *testMember) reconcile(isStuck bool) context.Context {
	for slot := range allSlots.all() {
		if ctx, done, ok := m.AdmitContext(context.Background(), uidIn(slot)); ok {
			if !isStuck {
				context.AfterFunc(ctx, done)
			}
			m.group.t.Cleanup(done)
			return ctx
		}
	}
	return nil
}

func TestCutOffMemberWithAStuckReconcileExitsBeforeItsSlotsMove(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		a := g.start("a")
		b := g.start("b")
		g.pass(25)
		a.reconcile(true)
		a.isCut.Store(true)
		if g.pass(8); a.exited.Load() {
			t.Fatal("a exited before its deadline")
		}
		if a.currentTarget().slots.Len() != 128 {
			t.Fatal("the caches must outlast the reconcile")
		}
		if g.pass(7); !a.exited.Load() || a.reconcile(false) != nil {
			t.Fatal("a is past its deadline")
		}
		g.pass(9)
		g.expectOpen([]int{256}, b)
	})
}

func TestOutageCancelsTheReconcilesAndTheMembersJoinAgain(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		all := []*testMember{g.start("a"), g.start("b"), g.start("c")}
		g.pass(25)
		var running []context.Context
		for _, m := range all {
			running = append(running, m.reconcile(false))
			m.isCut.Store(true)
		}
		isCancelled := func(ctx context.Context) bool { return ctx.Err() != nil }
		if g.pass(5); slices.ContainsFunc(running, isCancelled) {
			t.Fatal("a short outage cancelled a reconcile")
		}
		if g.pass(7); len(slices.DeleteFunc(running, isCancelled)) > 0 {
			t.Fatal("a reconcile is not cancelled 3 s before the deadline")
		}
		g.pass(300)
		for _, m := range all {
			if s := m.Status(); !s.Joined || s.Open+s.Draining > 0 || m.exited.Load() || m.currentTarget().slots.Len() > 0 {
				t.Fatalf("during the outage the status is %+v", s)
			}
		}
		// The first to return must not take every slot.
		all[0].isCut.Store(false)
		if g.pass(8); all[0].Status().Open > 86 {
			t.Fatalf("the status is %+v", all[0].Status())
		}
		all[1].isCut.Store(false)
		all[2].isCut.Store(false)
		g.pass(8)
		g.expectOpen([]int{85, 85, 86}, all...)
		for _, former := range []string{"a", "b", "c"} {
			if strings.Contains(string(g.stored), heartbeatPrefix+former+`"`) {
				t.Errorf("%s has stayed in %s", former, g.stored)
			}
		}
	})
}

func TestRenewalJustBeforeTheDeadlineEnqueuesTheCancelledObjects(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		a := g.start("a")
		g.pass(25)
		running := a.reconcile(false)
		a.isRefused.Store(true)
		<-running.Done()
		var opened atomic.Int64
		a.OnOpen(func(slots Slots) { opened.Add(int64(slots.Len())) })
		a.isRefused.Store(false)
		if g.pass(5); opened.Load() != 256 || a.Name() != "a" {
			t.Errorf("%s has enqueued %d slots", a.Name(), opened.Load())
		}
	})
}

func TestMemberStopsDuringAnOutage(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		a := g.start("a")
		g.pass(25)
		a.isCut.Store(true)
		a.stop()
		if <-a.done; a.result != nil || a.exited.Load() || a.Status().Joined {
			t.Errorf("Run returned %v, with the status %+v", a.result, a.Status())
		}
	})
}

func TestChangesWhoseResponsesAreLostStillConverge(t *testing.T) {
	inGroup(t, func(_ *testing.T, g *testGroup) {
		lossy := func(m *testMember) { m.losesChanges.Store(true) }
		a := g.start("a", lossy)
		g.pass(26)
		g.expectOpen([]int{256}, a)
		b := g.start("b", lossy)
		g.pass(18)
		g.expectOpen([]int{128, 128}, a, b)
		a.stop()
		g.pass(4)
		g.expectOpen([]int{0, 256}, a, b)
		if <-a.done; a.result != nil || a.exited.Load() {
			g.t.Errorf("a did not leave in order: %v", a.result)
		}
	})
}

func TestDeletedLeaseOutlastsItsMembers(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		a := g.start("a")
		unaware := g.start("b")
		g.pass(25)
		running := a.reconcile(false)
		unaware.reconcile(true)
		unaware.isCut.Store(true)
		g.mu.Lock()
		g.stored = nil
		g.mu.Unlock()
		c := g.start("c")
		if g.pass(2); running.Err() == nil || a.Status().Open > 0 {
			t.Error("a reconciles without its Lease")
		}
		g.pass(22)
		g.expectOpen([]int{128, 128}, a, c)
	})
}

func TestSlotsOpenOnlyAfterEveryCacheHasListedThem(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		quick := &progress{kind: "Quick"}
		slow := &progress{kind: "Slow", failure: errors.New("forbidden")}
		a := g.start("a", func(m *testMember) { m.caches = map[*progress]bool{quick: true, slow: true} })
		g.pass(24)
		epoch := a.currentTarget().epoch
		a.changeCaches(func() { quick.epoch = epoch })
		if g.pass(110); a.Status().Syncing != 256 {
			t.Fatalf("the status is %+v", a.Status())
		}
		g.pass(12)
		if a.Status().Joined {
			t.Fatal("a member that cannot sync has stayed")
		}
		if <-a.done; a.result == nil || !strings.Contains(a.result.Error(), "Slow did not sync within 2m0s (last error: forbidden)") {
			t.Errorf("Run returned %v", a.result)
		}
	})
}

func TestInformerThatStopsWithTheMemberOpensNothing(t *testing.T) {
	inGroup(t, func(t *testing.T, g *testGroup) {
		a := g.start("a", func(m *testMember) { m.caches[&progress{}] = true })
		a.OnOpen(func(slots Slots) { t.Errorf("%v opened without a list", slots) })
		if g.pass(24); a.Status().Syncing != 256 {
			t.Fatalf("the status is %+v", a.Status())
		}
		a.stop()
		a.changeCaches(func() { clear(a.caches) })
	})
}

func TestMemberNamesFitAnAnnotation(t *testing.T) {
	for _, host := range []string{"", "op-7d9c-x2", "_é.", strings.Repeat("long.", 50)} {
		name := memberName(host)
		if faults := validation.IsQualifiedName(heartbeatPrefix + name); len(faults) > 0 || name == memberName(host) {
			t.Errorf("%q gives %q: %v", host, name, faults)
		}
	}
}
