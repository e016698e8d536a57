// Checks that an object that is created again hears of its predecessor's children, which are in another member's slot.

package shardmanager

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
)

// putAt writes a Pod that was created at a Unix time.
func (r *rig) putAt(name string, slot uint8, created int64) {
	r.put("Pod", name, slot)
	r.edit("Pod", name, func(o *metav1.PartialObjectMetadata) { o.CreationTimestamp = metav1.NewTime(time.Unix(created, 0)) })
}

// awaitHeartbeat waits for a heartbeat of the member under test that has the text.
func (r *rig) awaitHeartbeat(text string) {
	r.t.Helper()
	r.await("a heartbeat with"+text, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return slices.ContainsFunc(r.patches, func(patch string) bool { return strings.Contains(patch, text) })
	})
}

// awaitOpeningWake waits until the member has sent the wake that follows the opening of its slots.
func (r *rig) awaitOpeningWake() { r.awaitHeartbeat(" 128-255 ") }

var wakeOfSuccessor = fmt.Sprintf(" %d 1000\"", theirs)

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
			r.putAt("ours", theirs, 1000)
			change(r)
			r.awaitHeartbeat(wakeOfSuccessor)
		})
	}
}

func TestSuccessorIsWokenIfTheChildsEventOvertakesThePredecessors(t *testing.T) {
	r := twoPods(t, manager.Options{})
	noDeletions := builder.WithPredicates(predicate.Funcs{DeleteFunc: func(event.DeleteEvent) bool { return false }})
	r.complete(builder.ControllerManagedBy(r.manager).For(pod, noDeletions).Owns(secret), r.recorder(""))
	r.start()
	r.awaitOpeningWake()
	calls := len(r.recorded(""))
	r.remove("Secret", "ours")
	r.await("the child's event", func() bool { return len(r.recorded("")) > calls })

	// The first gets are refused.
	r.forbid("get pods")
	r.remove("Pod", "ours")
	r.putAt("ours", theirs, 1000)
	r.await("a retry", func() bool { return r.countRequests("get pods") > 1 })
	r.forbid("")
	r.awaitHeartbeat(wakeOfSuccessor)
}

func TestWakeReachesOnlyObjectsThatCanBeWaiting(t *testing.T) {
	r := twoPods(t, manager.Options{})
	r.remove("Secret", "ours")
	r.putAt("successor", 2, 1000)
	r.putAt("older", 2, 999)
	r.putAt("excluded", 2, 1000)
	r.putAt("in another slot", 3, 1000)
	isIncluded := builder.WithPredicates(predicate.NewPredicateFuncs(func(o client.Object) bool { return o.GetName() != "excluded" }))
	r.complete(builder.ControllerManagedBy(r.manager).For(pod, isIncluded).Owns(secret), r.recorder("owner"))
	r.complete(r.pods(), r.recorder("without children"))
	r.start()
	r.awaitOpeningWake()
	calls, otherCalls := len(r.recorded("owner")), len(r.recorded("without children"))

	for i, wake := range []string{" 2 1000", fmt.Sprintf(" %d 0", ours)} {
		r.mu.Lock()
		r.wake = wake
		r.mu.Unlock()
		r.await("a woken object", func() bool { return len(r.recorded("owner")) > calls+i })
	}
	expectEqual(t, "woken", fmt.Sprint(r.recorded("owner")[calls:], r.recorded("without children")[otherCalls:]), "[successor ours] []")
}
