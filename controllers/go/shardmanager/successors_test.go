// Checks that an object that is created again hears of its predecessor's children, which are in another member's slot.

package shardmanager

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clocktesting "k8s.io/utils/clock/testing"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
)

// putAged writes a Pod, and returns the hash of its uid as a heartbeat has it.
func (r *rig) putAged(name string, slot uint8, age time.Duration) string {
	hash := fnv.New64a()
	hash.Write([]byte(r.put("Pod", name, slot).UID))
	r.edit("Pod", name, func(o *metav1.PartialObjectMetadata) { o.CreationTimestamp = metav1.NewTime(time.Now().Add(-age)) })
	return strconv.FormatUint(hash.Sum64(), 16)
}

func (r *rig) sentPatches() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.patches)
}

// awaitHeartbeat waits for a heartbeat of the member under test that has the text.
func (r *rig) awaitHeartbeat(text string) {
	r.t.Helper()
	r.await("a heartbeat with "+text, func() bool {
		return slices.ContainsFunc(r.sentPatches(), func(patch string) bool { return strings.Contains(patch, text) })
	})
}

// awaitOpeningWake waits until the member has sent the wake that follows the opening of its slots.
func (r *rig) awaitOpeningWake() { r.awaitHeartbeat(" 128-255 ") }

func TestEventOfAPredecessorsChildWakesTheSuccessor(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*rig){
		"deleted": func(r *rig) { r.remove("Secret", "ours") },
		"changed": func(r *rig) { r.label("Secret", "ours", "done") },
		"orphaned": func(r *rig) {
			r.edit("Secret", "ours", func(o *metav1.PartialObjectMetadata) { o.OwnerReferences = nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := twoPods(t, manager.Options{})
			// This member never sees the predecessor.
			r.remove("Pod", "ours")
			r.complete(r.pods().Owns(secret), r.recorder(""))
			r.start()
			r.awaitOpeningWake()
			successor := r.putAged("ours", theirs, time.Hour)
			change(r)
			r.awaitHeartbeat(successor)
		})
	}
}

func TestSuccessorIsWokenIfTheChildsEventOvertakesThePredecessors(t *testing.T) {
	r := twoPods(t, manager.Options{})
	clock := clocktesting.NewFakeClock(time.Now())
	r.group.kindOf(pod).clock = clock
	noDeletions := builder.WithPredicates(predicate.Funcs{DeleteFunc: func(event.DeleteEvent) bool { return false }})
	r.complete(builder.ControllerManagedBy(r.manager).For(pod, noDeletions).Owns(secret), r.recorder(""))
	r.start()
	r.awaitOpeningWake()
	calls := len(r.recorded(""))
	r.remove("Secret", "ours")
	r.await("the child's event", func() bool { return len(r.recorded("")) > calls })

	// The server has the successor before the member hears of the deletion: its watch was silent, and then two lists hung.
	clock.Step(14 * time.Minute)
	r.pausesWatches.Store(true)
	r.remove("Pod", "ours")
	successor := r.putAged("ours", theirs, time.Hour)
	r.pausesWatches.Store(false)
	r.awaitHeartbeat(successor)
}

// withLaggingInformer returns a member that has reconciled the deletion of a Pod, which its informer of metadata still has.
func withLaggingInformer(t *testing.T, options ...builder.ForOption) *rig {
	r := twoPods(t, manager.Options{})
	_, err := r.manager.GetCache().GetInformer(t.Context(), &metav1.PartialObjectMetadata{APIVersion: "v1", Kind: "Pod"})
	r.must(err)
	r.complete(builder.ControllerManagedBy(r.manager).For(pod, options...).Owns(secret), r.recorder(""))
	r.start()
	r.awaitOpeningWake()
	calls := len(r.recorded(""))
	r.pausesMetadata.Store(true)
	r.remove("Pod", "ours")
	r.await("the predecessor's deletion", func() bool { return len(r.recorded("")) > calls })
	return r
}

func TestOwnSuccessorIsReconciledWhileASecondInformerHasThePredecessor(t *testing.T) {
	r := withLaggingInformer(t)
	calls := len(r.recorded(""))
	successor := r.putAged("ours", ours, time.Hour)
	r.await("the successor", func() bool { return len(r.recorded("")) > calls })
	sent := len(r.sentPatches())
	r.await("two heartbeats", func() bool { return len(r.sentPatches()) >= sent+2 })
	if strings.Contains(strings.Join(r.sentPatches(), ""), successor) {
		t.Error("the member has woken its own object")
	}
}

func TestOwnSuccessorThatArrivesDuringTheGetHearsOfTheChild(t *testing.T) {
	r := withLaggingInformer(t, builder.WithPredicates(predicate.Funcs{CreateFunc: func(event.CreateEvent) bool { return false }}))
	k := r.group.kindOf(pod)
	// A tombstone would get the request to the reconciler anyway.
	k.tombstones.supersede(key("ours"), k.tombstones.uid(key("ours")))
	arrived := make(chan struct{})
	r.beforeGet.Store(new(func() {
		r.put("Pod", "ours", ours)
		select {
		case <-arrived:
		case <-t.Context().Done():
		}
	}))
	r.remove("Secret", "ours")
	r.await("the successor in the cache", func() bool { return len(r.group.cached(k, key("ours"))) == 2 })
	calls := len(r.recorded(""))
	close(arrived)
	r.await("a reconcile of the successor", func() bool { return len(r.recorded("")) > calls })
}

func TestSuccessorIsWokenWhileASecondInformerHasThePredecessor(t *testing.T) {
	r := withLaggingInformer(t)
	r.forbid("get pods")
	successor := r.putAged("ours", theirs, time.Hour)
	r.remove("Secret", "ours")
	r.await("a retry", func() bool { return r.countRequests("get pods") > 1 })
	calls := len(r.recorded(""))
	r.forbid("")
	r.awaitHeartbeat(successor)
	if later := r.recorded("")[calls:]; len(later) > 0 {
		t.Errorf("the member has reconciled %q, whose object another member has", later)
	}
}

func TestSuccessorIsWokenIfTheRequestComesBetweenTheStoreAndTheHandlerOfFor(t *testing.T) {
	r := twoPods(t, manager.Options{})
	r.put("Secret", "other", theirs, r.put("Pod", "other", ours))
	releaseFor, releaseChild := make(chan struct{}), make(chan struct{})
	hold := func(name string, release chan struct{}) bool {
		r.record("held", name)
		select {
		case <-release:
		case <-t.Context().Done():
		}
		return true
	}
	slowFor := builder.WithPredicates(predicate.Funcs{
		UpdateFunc: func(event.UpdateEvent) bool { return !hold("For", releaseFor) },
		DeleteFunc: func(event.DeleteEvent) bool { return false },
	})
	slowOwns := builder.WithPredicates(predicate.Funcs{DeleteFunc: func(event.DeleteEvent) bool { return hold("Owns", releaseChild) }})
	// An earlier request for the name would be repeated anyway.
	ignoresOurs := predicate.Funcs{CreateFunc: func(e event.CreateEvent) bool { return e.Object.GetName() != "ours" }}
	r.complete(builder.ControllerManagedBy(r.manager).For(pod, slowFor).Owns(secret, slowOwns).WithEventFilter(ignoresOurs), r.recorder(""))
	r.start()
	r.awaitOpeningWake()
	r.awaitSeen("", "other")
	r.label("Pod", "other", "changed")
	r.remove("Secret", "ours")
	r.awaitSeen("held", "For", "Owns")

	r.remove("Pod", "ours")
	successor := r.putAged("ours", theirs, time.Hour)
	r.await("the store to drop the predecessor", func() bool {
		return len(r.group.cached(r.group.allSources()[0].kind, client.ObjectKey{Namespace: "ops", Name: "ours"})) == 0
	})
	calls := len(r.recorded(""))
	close(releaseChild)
	r.label("Secret", "other", "changed")
	r.await("the request after the child's", func() bool { return len(r.recorded("")) > calls })
	close(releaseFor)
	r.awaitHeartbeat(successor)
}

func TestOnlyARequestThatPassesThePredicatesWakesASuccessor(t *testing.T) {
	r := twoPods(t, manager.Options{})
	r.put("Secret", "excluded", theirs, r.put("Pod", "excluded", ours))
	r.complete(r.pods().Owns(secret).WithEventFilter(isIncluded), r.recorder(""))
	r.start()
	r.awaitOpeningWake()

	// The first gets are refused.
	r.forbid("get pods")
	successors := map[string]string{}
	for _, name := range []string{"excluded", "ours"} {
		r.remove("Secret", name)
		r.pausesWatches.Store(true)
		r.remove("Pod", name)
		successors[name] = r.putAged(name, theirs, time.Hour)
		r.pausesWatches.Store(false)
	}
	r.await("a retry", func() bool { return r.countRequests("get pods") > 1 })
	r.forbid("")
	r.awaitHeartbeat(successors["ours"])
	if strings.Contains(strings.Join(r.sentPatches(), ""), successors["excluded"]) {
		t.Error("an excluded object was woken")
	}
}

var isIncluded = predicate.NewPredicateFuncs(func(o client.Object) bool { return !strings.HasPrefix(o.GetName(), "excluded") })

func TestWakeReachesOnlyObjectsThatCanBeWaiting(t *testing.T) {
	r := twoPods(t, manager.Options{})
	r.remove("Secret", "ours")
	successor := r.putAged("excluded successor", 2, time.Hour)
	r.putAged("old", 2, time.Hour)
	r.putAged("recent", 2, time.Minute)
	r.putAged("excluded", 2, time.Minute)
	r.putAged("in another slot", 3, time.Minute)
	last := r.putAged("excluded last", 4, time.Hour)
	r.complete(builder.ControllerManagedBy(r.manager).For(pod, builder.WithPredicates(isIncluded)).Owns(secret), r.recorder("owner"))
	r.complete(r.pods(), r.recorder("without children"))
	r.start()
	r.awaitOpeningWake()
	calls, otherCalls := len(r.recorded("owner")), len(r.recorded("without children"))

	for i, wake := range []string{" 1 - " + successor, " 2 2 -", " 3 - " + last} {
		r.mu.Lock()
		r.wake = wake
		r.mu.Unlock()
		r.await("a woken object", func() bool { return len(r.recorded("owner")) > calls+i })
	}
	woken := fmt.Sprintf("%q %q", r.recorded("owner")[calls:], r.recorded("without children")[otherCalls:])
	expectEqual(t, "woken", woken, `["excluded successor" "recent" "excluded last"] []`)
}
