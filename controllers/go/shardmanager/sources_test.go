// Checks which raw sources a sharded controller may have.

package shardmanager

import (
	"context"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/source"
)

func TestCompleteRefusesASourceThatMayReachOneReplica(t *testing.T) {
	r := twoPods(t, manager.Options{})
	informer, err := r.manager.GetCache().GetInformer(t.Context(), &corev1.ConfigMap{})
	r.must(err)
	kind := source.Kind(r.manager.GetCache(), &corev1.ConfigMap{}, &handler.TypedEnqueueRequestForObject[*corev1.ConfigMap]{})
	for _, raw := range []source.Source{
		source.Channel(make(chan event.GenericEvent), byName),
		source.Func(func(context.Context, queue) error { return nil }),
		unsynced{kind},
	} {
		err := r.group.Complete(r.manager, r.pods().WatchesRawSource(kind).WatchesRawSource(raw), pod, r.recorder(""))
		expectRemedy(t, err, "shardmanager.SourcesInEveryReplica()")
		expectRemedy(t, err, "run the poller or other sender in every replica")
	}

	r.complete(r.pods().WatchesRawSource(kind).WatchesRawSource(&source.Informer{Informer: informer, Handler: byName}), r.recorder("informers"))
	withChannel := r.pods().WatchesRawSource(source.Channel(make(chan event.GenericEvent), byName))
	r.must(withChannel.Complete(r.recorder("not sharded")))
	r.start()
	r.awaitSeen("informers", "ours")
	r.awaitSeen("not sharded", "theirs")
}

func TestDeclaredChannelReachesTheReconciler(t *testing.T) {
	r := twoPodsWith(t, []Option{SourcesInEveryReplica()}, manager.Options{})
	name := nameIn(ours)
	events := make(chan event.GenericEvent, 1)
	events <- event.GenericEvent{Object: &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ops", Name: name}}}
	r.complete(r.pods().WatchesRawSource(source.Channel(events, byName)), r.cleaner(succeeds))
	r.start()
	r.awaitSeen("gone", name)
}

func TestBuildReturnsAControllerThatTakesLaterWatches(t *testing.T) {
	r := twoPods(t, manager.Options{})
	built, err := r.group.Build(r.manager, r.pods(), pod, r.recorder(""))
	r.must(err)
	r.start()
	r.awaitSeen("", "ours")
	expectRemedy(t, built.Watch(source.Channel(make(chan event.GenericEvent), byName)), "shardmanager.SourcesInEveryReplica()")

	informer, err := r.manager.GetCache().GetInformer(t.Context(), &corev1.ConfigMap{})
	r.must(err)
	r.must(built.Watch(&source.Informer{Informer: informer, Handler: byName}))
	r.put("ConfigMap", nameIn(ours), ours)
	r.awaitSeen("", nameIn(ours))
}
