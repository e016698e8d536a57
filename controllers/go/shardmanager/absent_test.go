// Checks that no request for a missing name is dropped for good.

package shardmanager

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	clocktesting "k8s.io/utils/clock/testing"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"weir.dev/controllers/sharding"
)

// nameIn returns a name whose own hash has the slot.
func nameIn(slot uint8) string {
	for i := 0; ; i++ {
		if name := fmt.Sprint(i, "-name"); sharding.SlotOf(types.UID(key(name).String())) == slot {
			return name
		}
	}
}

var byName = &handler.EnqueueRequestForObject{}

func TestOwnerOfANamesSlotReconcilesItIfItHasNoObject(t *testing.T) {
	r := twoPods(t, manager.Options{})
	early, later, elsewhere, existing := nameIn(ours), nameIn(ours+1), nameIn(theirs), nameIn(ours+2)
	r.put("Pod", existing, theirs)
	// These requests come before any slot is open.
	for _, name := range []string{existing, elsewhere, early} {
		r.put("ConfigMap", name, ours)
	}
	r.complete(r.pods().Watches(&corev1.ConfigMap{}, byName), r.cleaner(succeeds))
	r.start()
	r.awaitSeen("gone", early)
	r.label("ConfigMap", existing, "changed")
	r.label("ConfigMap", elsewhere, "changed")
	r.put("ConfigMap", later, ours)
	r.awaitSeen("gone", later)
	if called := slices.Concat(r.recorded("gone"), r.recorded("found")); slices.Contains(called, elsewhere) || slices.Contains(called, existing) {
		t.Errorf("the reconciler got %v", called)
	}
	r.expectNone("conflict")
	r.otherLeaves()
	r.awaitSeen("gone", elsewhere)
}

func TestEventsForAnotherMembersObjectCostOneGet(t *testing.T) {
	r := twoPods(t, manager.Options{})
	existing := nameIn(ours)
	r.put("Pod", existing, theirs)
	r.put("ConfigMap", existing, ours)
	r.complete(r.pods().Watches(&corev1.ConfigMap{}, byName), r.recorder(""))
	r.start()
	r.await("the first get", func() bool { return r.hasRequested("get pods") })
	const rounds = 5
	for round := range rounds {
		r.label("ConfigMap", existing, fmt.Sprint("round", round))
		// The only worker takes this name, which costs a get too, after the other.
		missing := nameIn(ours + 1 + uint8(round))
		r.put("ConfigMap", missing, ours)
		r.awaitSeen("", missing)
	}
	// The rig's first ConfigMap may have the name of a slot of ours.
	if gets := r.countRequests("get pods") - rounds; gets > 2 {
		t.Errorf("%d gets", gets)
	}
}

func TestRequestThatIsPutOffReturnsForTheNextGet(t *testing.T) {
	clock := clocktesting.NewFakeClock(time.Now())
	names := newElsewhere(clock)
	names.add(key("a"))
	clock.Step(time.Minute)
	delay := names.untilNextGet(key("a"))
	clock.Step(delay)
	if delay != getInterval-time.Minute || names.untilNextGet(key("a")) > 0 || names.untilNextGet(key("b")) > 0 {
		t.Errorf("the delay is %v, and then %v", delay, names.untilNextGet(key("a")))
	}
}

func TestRequestThatPredicatesWouldNotRepeatWaitsForItsSlot(t *testing.T) {
	r := twoPods(t, manager.Options{})
	onlyUpdates := predicate.Funcs{CreateFunc: func(event.CreateEvent) bool { return false }}
	r.complete(r.pods().Watches(&corev1.ConfigMap{}, byName).WithEventFilter(onlyUpdates), r.recorder(""))
	r.put("ConfigMap", "theirs", ours)
	r.put("ConfigMap", "ours", ours)
	r.start()
	r.await("open slots", func() bool { return r.group.Member().Status().Open > 0 })
	r.label("ConfigMap", "theirs", "changed")
	r.label("ConfigMap", "ours", "changed")
	r.awaitSeen("", "ours")
	r.otherLeaves()
	r.awaitSeen("", "theirs")
}

func TestWaitingRequestsAreBounded(t *testing.T) {
	var waiting waitingRequests
	request := func(i int) reconcile.Request { return reconcile.Request{NamespacedName: key(strconv.Itoa(i))} }
	for i := range 2*waitingGeneration + 1 {
		waiting.add(request(i))
	}
	waiting.remove(request(waitingGeneration))
	if all := waiting.all(); len(all) != waitingGeneration || slices.Contains(all, request(0)) {
		t.Errorf("%d requests wait", len(all))
	}
}

func TestObjectThatLeavesTheSelectorIsReconciledAsMissing(t *testing.T) {
	selector, err := labels.Parse("!ignored")
	if err != nil {
		t.Fatal(err)
	}
	r := twoPods(t, manager.Options{Cache: cache.Options{DefaultLabelSelector: selector}})
	r.complete(r.pods(), r.cleaner(succeeds))
	r.start()
	r.awaitSeen("found", "ours")
	r.label("Pod", "ours", "ignored")
	r.awaitSeen("gone", "ours")
}

func TestWholeCachesDoNotCleanUpAnotherMembersObject(t *testing.T) {
	r := twoPods(t, manager.Options{})
	name := nameIn(ours)
	owner := r.put("Pod", name, theirs)
	own := r.put("Pod", "last", ours)
	for _, kind := range []string{"Secret", "ConfigMap"} {
		r.put(kind, name, ours, owner)
		r.put(kind, "last-"+kind, ours, own)
	}
	r.complete(r.pods().Owns(secret).Owns(&corev1.ConfigMap{}).WithEventFilter(r.recordEvents()), r.cleaner(succeeds))
	r.start()
	r.awaitSeen("found", "last")
	r.listed(t.Context(), &corev1.PodList{})
	r.listed(t.Context(), &corev1.SecretList{})
	for kind, last := range map[string]string{"Pod": "last", "Secret": "last-Secret", "ConfigMap": "last-ConfigMap"} {
		r.remove(kind, name)
		r.remove(kind, last)
	}
	// Each of the three informers has come to its last event.
	r.await("three deletions", func() bool { return len(r.recorded("deleted")) >= 3 })
	r.awaitSeen("gone", "last")
	if seen := slices.Concat(r.recorded("deleted"), r.recorded("gone")); slices.Contains(seen, name) {
		t.Errorf("the member has cleaned up %v", seen)
	}
}
