// Checks when a reconciler is called for an object that is gone.

package shardmanager

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	clocktesting "k8s.io/utils/clock/testing"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

// cleaner records a request under "found", "conflict", or "gone", for which it returns the result of cleanUp.
func (r *rig) cleaner(cleanUp func() error) reconcile.Reconciler {
	return reconcile.Func(func(ctx context.Context, request reconcile.Request) (reconcile.Result, error) {
		err := r.manager.GetClient().Get(ctx, request.NamespacedName, &corev1.Pod{})
		switch {
		case apierrors.IsNotFound(err):
			_, _ = r.recorder("gone").Reconcile(ctx, request)
			return reconcile.Result{}, cleanUp()
		case apierrors.IsConflict(err):
			return r.recorder("conflict").Reconcile(ctx, request)
		}
		return r.recorder("found").Reconcile(ctx, request)
	})
}

func succeeds() error { return nil }

func TestOwnerReconcilesADeletedObjectUntilThatSucceeds(t *testing.T) {
	r := twoPods(t, manager.Options{})
	var failures atomic.Int64
	r.complete(r.pods(), r.cleaner(func() error {
		if failures.Add(1) <= 2 {
			return errCleanUp
		}
		return nil
	}))
	r.complete(r.pods(), r.recorder("second"))
	r.start()
	r.awaitSeen("found", "ours")
	r.awaitSeen("second", "ours")
	before := len(r.recorded("second"))
	r.remove("Pod", "theirs")
	r.remove("Pod", "ours")
	r.await("both controllers", func() bool { return len(r.recorded("gone")) >= 3 && len(r.recorded("second")) > before })
	if slices.Contains(r.recorded("gone"), "theirs") {
		t.Error("the member reconciled a deletion in another member's slot")
	}
}

func TestNameThatWasCreatedAgainElsewhereIsNotDeleted(t *testing.T) {
	r := twoPods(t, manager.Options{})
	// The predicate runs between the deletion and its request.
	recreates := predicate.Funcs{DeleteFunc: func(e event.DeleteEvent) bool {
		if e.Object.GetName() == "ours" {
			r.put("Pod", "ours", theirs)
		}
		return true
	}}
	r.put("Pod", "last", ours)
	r.complete(r.pods().WithEventFilter(recreates), r.cleaner(succeeds))
	r.start()
	r.awaitSeen("found", "ours", "last")
	r.remove("Pod", "ours")
	r.remove("Pod", "last")
	r.awaitSeen("gone", "last")
	if gone := r.recorded("gone"); slices.Contains(gone, "ours") || len(r.recorded("conflict")) > 0 {
		t.Errorf("the reconciler was called for %v and %v", gone, r.recorded("conflict"))
	}
}

func TestChildrenRevealADeletionDuringAHandOver(t *testing.T) {
	r := twoPods(t, manager.Options{})
	r.remove("Pod", "theirs")
	r.complete(r.pods().Owns(secret), r.cleaner(succeeds))
	r.start()
	r.awaitSeen("found", "ours")
	if len(r.recorded("gone")) > 0 {
		t.Errorf("%v lies in another member's slot", r.recorded("gone"))
	}
	r.otherLeaves()
	r.awaitSeen("gone", "theirs")
}

var errCleanUp = errors.New("the external system is down")

func TestCleanUpEndsWhenItsSlotCloses(t *testing.T) {
	r := twoPods(t, manager.Options{})
	gate := r.group.Gate(pod, r.cleaner(func() error { return errCleanUp }))
	var hasEnded atomic.Bool
	r.must(r.manager.Add(r.group))
	r.must(r.pods().WatchesRawSource(r.group.Opened(pod)).Complete(reconcile.Func(func(ctx context.Context, request reconcile.Request) (reconcile.Result, error) {
		result, err := gate.Reconcile(ctx, request)
		hasEnded.Store(err == nil)
		return result, err
	})))
	r.start()
	r.awaitSeen("found", "ours")
	r.remove("Pod", "ours")
	r.await("a retry", func() bool { return len(r.recorded("gone")) >= 2 })
	r.otherTakesAll()
	r.await("the slots to close", func() bool { return r.group.Member().Status().Open == 0 })
	if _, err := gate.Reconcile(t.Context(), reconcile.Request{NamespacedName: key("ours")}); err != nil {
		t.Fatalf("the clean-up ran in a closed slot: %v", err)
	}
	r.await("the retries to end", hasEnded.Load)
}

// deletedName has its own slot in the other member, so that only a tombstone admits it.
var deletedName = nameIn(theirs)

// deletion is a member that has a tombstone for the Pod deletedName, and no request for it.
type deletion struct {
	*rig
	kind  *kind
	clock *clocktesting.FakeClock
}

func newDeletion(t *testing.T) deletion {
	r := twoPods(t, manager.Options{})
	r.put("Pod", deletedName, ours)
	d := deletion{r, r.group.kindOf(pod), clocktesting.NewFakeClock(time.Now())}
	d.kind.tombstones = newTombstones(d.clock)
	r.complete(r.pods().WithEventFilter(predicate.NewPredicateFuncs(func(client.Object) bool { return false })), r.recorder(""))
	r.start()
	r.await("open slots", func() bool { return r.group.Member().Status().Open > 0 })
	r.remove("Pod", deletedName)
	r.await("the tombstone", func() bool { return d.kind.tombstone(key(deletedName)) != nil })
	return d
}

// reconcile passes a request to a controller with this result, and reports whether the gate has called it.
func (d deletion) reconcile(result reconcile.Result, steps ...func()) (isCalled bool) {
	_, _ = d.group.gate(d.kind, reconcile.Func(func(context.Context, reconcile.Request) (reconcile.Result, error) {
		isCalled = true
		for _, step := range steps {
			step()
		}
		return result, nil
	})).Reconcile(d.t.Context(), reconcile.Request{NamespacedName: key(deletedName)})
	return isCalled
}

func TestDeletionOfASuccessorIsLeftToItsOwner(t *testing.T) {
	d := newDeletion(t)
	// A second controller finds the successor while the first cleans up.
	d.reconcile(reconcile.Result{}, func() {
		d.put("Pod", deletedName, theirs)
		d.reconcile(reconcile.Result{})
	})
	d.remove("Pod", deletedName)
	if d.reconcile(reconcile.Result{}) {
		t.Error("the member cleaned up beside the successor's owner")
	}
}

func TestSupersedingKeepsTheSuccessorsTombstone(t *testing.T) {
	k := &kind{tombstones: newTombstones(clocktesting.NewFakeClock(time.Now()))}
	k.tombstones.add(key("ours"), "successor")
	k.tombstones.supersede(key("ours"), "predecessor")
	k.tombstones.renew(key("ours"), "predecessor", 0)
	if found := k.tombstone(key("ours")); found == nil || found.UID != "successor" {
		t.Errorf("the tombstone is %v", found)
	}
}

func TestTombstoneOutlastsTheLongestRequeue(t *testing.T) {
	d := newDeletion(t)
	d.reconcile(reconcile.Result{RequeueAfter: 30 * time.Minute})
	d.reconcile(reconcile.Result{})
	d.group.bury(d.kind, key(deletedName), d.kind.tombstone(key(deletedName)).UID)
	if d.clock.Step(30 * time.Minute); !d.reconcile(reconcile.Result{}) {
		t.Error("another controller's call, or an event, has cut the tombstone's life")
	}
	if d.clock.Step(tombstoneLife); d.reconcile(reconcile.Result{}) {
		t.Error("the tombstone does not expire")
	}
}

func TestTombstoneOutlastsFailingGets(t *testing.T) {
	d := newDeletion(t)
	d.forbid("get pods")
	for range 2 {
		if d.reconcile(reconcile.Result{}) {
			t.Fatal("the reconciler was called without a 404")
		}
		d.clock.Step(1000 * time.Second)
	}
	if d.forbid(""); !d.reconcile(reconcile.Result{}) {
		t.Error("the tombstone has expired between retries")
	}
}
