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
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/predicate"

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
