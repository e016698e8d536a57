// Checks a kind that a replica caches whole: it has one watch, and each handler gets each event once.

package shardmanager

import (
	"context"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"weir.dev/controllers/sharding"
)

func TestOwnsOfAWholeKindGetsEachCreationOnce(t *testing.T) {
	r := twoPods(t, manager.Options{})
	own, other := r.put("Pod", "own", ours), r.put("Pod", "other", theirs)
	counts := builder.WithPredicates(predicate.Funcs{CreateFunc: func(e event.CreateEvent) bool {
		r.record("created", e.Object.GetName())
		return true
	}})
	r.complete(r.pods().Owns(secret, counts), r.recorder(""))
	r.start()
	r.awaitSeen("", "ours", "own")
	expectEqual(t, "Secrets", r.listed(context.TODO(), &corev1.SecretList{}), "ours theirs")

	r.put("Secret", "new", theirs, own)
	r.put("Secret", "elsewhere", ours, other)
	r.put("Secret", "last", theirs, own)
	r.awaitSeen("created", "last")
	// The take-over may repeat the first child.
	created := slices.DeleteFunc(r.recorded("created"), func(name string) bool { return name == "ours" })
	expectEqual(t, "creations", strings.Join(created, " "), "new last")
	// The cache that has sent the event answers, and needs no server for a missing name.
	r.must(r.manager.GetClient().Get(context.TODO(), key("last"), &corev1.Secret{}))
	if err := r.manager.GetClient().Get(context.TODO(), key("missing"), &corev1.Secret{}); !apierrors.IsNotFound(err) || r.hasRequested("get secrets") {
		t.Errorf("a missing Secret: %v", err)
	}
}

func TestProgramsHandlerFollowsThePartOfAWholeKind(t *testing.T) {
	r := twoPods(t, manager.Options{})
	informer, err := r.manager.GetCache().GetInformer(t.Context(), pod)
	r.must(err)
	name := func(item any) string { return item.(metav1.Object).GetName() }
	_, err = informer.AddEventHandler(toolscache.ResourceEventHandlerFuncs{
		AddFunc:    func(item any) { r.record("", "add "+name(item)) },
		UpdateFunc: func(_, item any) { r.record("", "update "+name(item)) },
		DeleteFunc: func(item any) {
			r.record("", map[bool]string{true: "move ", false: "delete "}[sharding.Moved(item)]+name(item))
		},
	})
	r.must(err)
	r.complete(r.pods(), r.recorder("reconciled"))
	r.start()
	r.awaitSeen("reconciled", "ours")
	expectEqual(t, "Pods", r.listed(t.Context(), &corev1.PodList{}), "ours theirs")
	r.label("Pod", "theirs", "unseen")
	r.label("Pod", "ours", "seen")
	r.awaitSeen("", "update ours")

	r.otherLeaves()
	r.awaitSeen("", "add theirs")
	r.awaitSeen("reconciled", "theirs")
	r.remove("Pod", "ours")
	r.awaitSeen("", "delete ours")
	r.otherTakesAll()
	r.awaitSeen("", "move theirs")
	expectEqual(t, "events", strings.Join(r.recorded(""), ", "), "add ours, update ours, add theirs, delete ours, move theirs")

	var kept corev1.Pod
	r.must(r.manager.GetClient().Get(t.Context(), key("theirs"), &kept))
	if sharding.Moved(&kept) {
		t.Error("the cached object is marked")
	}
}

func TestDeletionsOfAWholeKindCostNoGets(t *testing.T) {
	r := twoPods(t, manager.Options{})
	r.complete(r.pods().Owns(secret).Watches(secret, handler.Funcs{
		DeleteFunc: func(_ context.Context, e event.DeleteEvent, _ queue) { r.record("deleted", e.Object.GetName()) },
	}), r.recorder(""))
	r.start()
	r.awaitSeen("", "ours")
	r.remove("Secret", "theirs")
	r.remove("Secret", "ours")
	r.awaitSeen("deleted", "theirs", "ours")
	expectEqual(t, "deletions", strings.Join(r.recorded("deleted"), " "), "theirs ours")
	if r.hasRequested("get secrets") {
		t.Error("the server was asked")
	}
}

func TestUnshardedControllerWaitsForAllObjects(t *testing.T) {
	r := twoPods(t, manager.Options{})
	r.complete(r.pods(), r.recorder(""))
	r.start()
	r.awaitSeen("", "ours")
	// The first list of all objects fails, which leaves the controller time to start too early.
	r.isOverloaded.Store(true)
	r.forbid("list pods")
	lists := r.countRequests("list pods")
	registry := builder.WithPredicates(predicate.Funcs{CreateFunc: func(e event.CreateEvent) bool {
		r.record("registry", e.Object.GetName())
		return true
	}})
	r.must(builder.ControllerManagedBy(r.manager).For(pod, registry).Complete(r.recorder("plain", func(context.Context, reconcile.Request) {
		r.record("known", strings.Join(slices.Sorted(slices.Values(r.recorded("registry"))), " "))
	})))
	// The first list checks the rights.
	r.await("a second attempt", func() bool { return r.countRequests("list pods") >= lists+3 })
	r.forbid("")
	r.awaitSeen("plain", "ours")
	expectEqual(t, "the objects at the first reconcile", r.recorded("known")[0], "ours theirs")
}

func TestListIsWholeOrFailsOnceItsInformerStops(t *testing.T) {
	r := twoPods(t, manager.Options{})
	r.complete(r.pods(), r.recorder(""))
	r.start()
	r.awaitSeen("", "ours")
	for range 3 {
		r.must(r.manager.GetCache().RemoveInformer(t.Context(), secret))
		expectEqual(t, "after a removal", r.listed(t.Context(), &corev1.SecretList{}), "ours theirs")
	}
	r.stop()
	r.must(r.ended())
	expectEqual(t, "a whole kind after the stop", r.listed(t.Context(), &corev1.SecretList{}), "ours theirs")
	expectRemedy(t, r.manager.GetClient().List(t.Context(), &corev1.PodList{}), "the informer has stopped")
}

func TestHandlerThatWaitsForAllObjectsLetsTheManagerStop(t *testing.T) {
	r := twoPods(t, manager.Options{})
	informer, err := r.manager.GetCache().GetInformer(t.Context(), pod)
	r.must(err)
	_, err = informer.AddEventHandler(toolscache.ResourceEventHandlerFuncs{UpdateFunc: func(_, _ any) {
		r.record("handler", "waits")
		r.listed(context.TODO(), &corev1.PodList{})
	}})
	r.must(err)
	r.complete(r.pods(), r.recorder(""))
	r.start()
	r.awaitSeen("", "ours")
	r.forbid("list pods")
	r.label("Pod", "ours", "changed")
	r.awaitSeen("handler", "waits")
	r.stop()
	r.must(r.ended())
}

func TestTakeOverShowsOwnsNoChildOfAnotherMember(t *testing.T) {
	r := twoPods(t, manager.Options{})
	// The take-over repeats the children only for an object that For drops.
	r.put("Pod", "dropped", ours)
	drops := builder.WithPredicates(predicate.NewPredicateFuncs(func(o client.Object) bool { return o.GetName() != "dropped" }))
	counts := builder.WithPredicates(predicate.Funcs{CreateFunc: func(e event.CreateEvent) bool {
		r.record("created", e.Object.GetName())
		return true
	}})
	r.complete(builder.ControllerManagedBy(r.manager).For(pod, drops).Owns(secret, counts), r.recorder(""))
	r.must(r.manager.Add(manager.RunnableFunc(func(ctx context.Context) error { return r.manager.GetClient().List(ctx, &corev1.SecretList{}) })))
	r.start()
	r.awaitSeen("", "ours")
	// The informer's own event is the first.
	r.await("the repeated list", func() bool {
		return len(slices.DeleteFunc(r.recorded("created"), func(name string) bool { return name != "ours" })) > 1
	})
	r.stop()
	r.must(r.ended())
	if slices.Contains(r.recorded("created"), "theirs") {
		t.Errorf("Owns got %v", r.recorded("created"))
	}
}
