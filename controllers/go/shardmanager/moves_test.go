// Checks that only a deletion looks like one.

package shardmanager

import (
	"context"
	"fmt"
	"slices"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/predicate"

	"weir.dev/controllers/sharding"
)

// recordEvents returns a predicate that records events under "created", "updated" and "deleted".
func (r *rig) recordEvents() predicate.Funcs {
	pass := func(label string, o client.Object) bool {
		r.record(label, o.GetName())
		return true
	}
	return predicate.Funcs{
		CreateFunc: func(e event.CreateEvent) bool { return pass("created", e.Object) },
		UpdateFunc: func(e event.UpdateEvent) bool { return pass("updated", e.ObjectNew) },
		DeleteFunc: func(e event.DeleteEvent) bool { return pass("deleted", e.Object) },
	}
}

// recordDepartures adds a handler to the informer, which records under "Moved=true" and "Moved=false".
func (r *rig) recordDepartures(kind client.Object) {
	informer, err := r.manager.GetCache().GetInformer(r.t.Context(), kind)
	r.must(err)
	_, err = informer.AddEventHandler(toolscache.ResourceEventHandlerFuncs{DeleteFunc: func(item any) {
		r.record(fmt.Sprint("Moved=", sharding.Moved(item)), item.(client.Object).GetName())
	}})
	r.must(err)
}

func (r *rig) expectNone(labels ...string) {
	r.t.Helper()
	for _, label := range labels {
		if names := r.recorded(label); len(names) > 0 {
			r.t.Errorf("%s: %v", label, names)
		}
	}
}

func TestMoveIsNotADeletion(t *testing.T) {
	r := twoPods(t, manager.Options{})
	r.recordDepartures(pod)
	r.recordDepartures(secret)
	r.complete(r.pods().Owns(secret).WithEventFilter(r.recordEvents()), r.cleaner(succeeds))
	r.start()
	r.awaitSeen("found", "ours")
	r.otherTakesAll()
	r.await("the object and its child to leave the cache", func() bool { return len(r.recorded("Moved=true")) == 2 })
	r.must(r.group.Ready(nil))
	r.otherLeaves()
	r.awaitSeen("found", "theirs")
	r.expectNone("gone", "deleted", "Moved=false")

	r.remove("Pod", "ours")
	r.awaitSeen("deleted", "ours")
	r.awaitSeen("Moved=false", "ours")
}

// withChild starts a controller whose first reconciles are over, so that only the child's event can cause another.
func withChild(t *testing.T, watch func(*rig, *builder.Builder) *builder.Builder) *rig {
	r := twoPods(t, manager.Options{})
	notCreated := predicate.Funcs{CreateFunc: func(e event.CreateEvent) bool {
		r.record("listed", fmt.Sprintf("%T", e.Object))
		return false
	}}
	r.complete(watch(r, r.pods()).WithEventFilter(notCreated), r.recorder(""))
	r.start()
	r.awaitSeen("listed", "*v1.Secret")
	r.await("open slots", func() bool { return r.group.Member().Status().Open > 0 })
	return r
}

func ownsWithPredicate(r *rig, b *builder.Builder) *builder.Builder {
	return b.Owns(secret, builder.WithPredicates(r.recordEvents()))
}

func TestChildThatChangesItsOwnerIsUpdated(t *testing.T) {
	t.Parallel()
	watches := map[string]func(*rig, *builder.Builder) *builder.Builder{
		"a predicate": ownsWithPredicate,
		"a handler": func(r *rig, b *builder.Builder) *builder.Builder {
			return b.Owns(secret).Watches(secret, handler.Funcs{
				UpdateFunc: func(_ context.Context, e event.UpdateEvent, _ queue) { r.record("updated", e.ObjectNew.GetName()) },
				DeleteFunc: func(_ context.Context, e event.DeleteEvent, _ queue) { r.record("deleted", e.Object.GetName()) },
			})
		},
	}
	for name, watch := range watches {
		for _, isOrphaned := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", orphaned=", isOrphaned), func(t *testing.T) {
				r := withChild(t, watch)
				r.recordDepartures(secret)
				var owners []metav1.OwnerReference
				if !isOrphaned {
					owners = append(owners, r.put("Pod", "adopter", theirs))
				}
				r.edit("Secret", "ours", func(o *metav1.PartialObjectMetadata) { o.OwnerReferences = owners })
				r.awaitSeen("updated", "ours")
				r.awaitSeen("", "ours")
				r.awaitSeen("Moved=true", "ours")
				r.expectNone("deleted", "Moved=false")
			})
		}
	}
}

func TestDeletionOfAChildWaitsForTheServerAndHoldsOnlyItsNameBack(t *testing.T) {
	r := withChild(t, ownsWithPredicate)
	r.forbid("get secrets")
	r.remove("Secret", "ours")
	r.put("Secret", "ours", ours)
	r.label("Secret", "ours", "changed")
	r.put("Secret", "other", ours)
	r.label("Secret", "other", "changed")
	r.awaitSeen("updated", "other")
	r.await("a retry", func() bool { return r.countRequests("get secrets") >= 2 })
	if r.expectNone("deleted"); slices.Contains(r.recorded("updated"), "ours") {
		t.Error("an event has overtaken the deletion of its name")
	}
	r.forbid("")
	r.awaitSeen("updated", "ours")
	expectEqual(t, "deletions", fmt.Sprint(r.recorded("deleted")), "[ours]")
	r.awaitSeen("", "ours")
}

func TestMemberLeavesWhenItMayNotCheckADeletion(t *testing.T) {
	r := twoPods(t, manager.Options{})
	r.group.denialLimit = 0
	r.forbid("get secrets")
	r.complete(ownsWithPredicate(r, r.pods()), r.recorder(""))
	r.start()
	r.awaitSeen("", "ours")
	r.remove("Secret", "ours")
	expectRemedy(t, r.ended(), "grant get on that kind")
}

func TestPlainOwnsChecksNoDeletion(t *testing.T) {
	r := twoPods(t, manager.Options{})
	r.complete(r.pods().Owns(secret), r.cleaner(succeeds))
	r.start()
	r.awaitSeen("found", "ours")
	owner := r.put("Pod", "owner", ours)
	r.await("calls that only deletions cause", func() bool {
		r.put("Secret", "child", theirs, owner)
		r.remove("Secret", "child")
		return len(r.recorded("found")) > 10
	})
	if r.hasRequested("get secrets") {
		t.Error("the member has asked for a child")
	}
}
