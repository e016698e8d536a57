// Checks that a replica whose caches need its own webhook becomes ready.

package shardmanager

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/manager"
)

func TestReplicaIsReadyBeforeItsCachesUnlessOthersAreAlive(t *testing.T) {
	r := twoPods(t, manager.Options{})
	// The manager starts no runnable, and so not the group, until this informer has synced.
	r.forbid("list configmaps")
	_, err := r.manager.GetCache().GetInformer(t.Context(), &corev1.ConfigMap{})
	r.must(err)
	r.complete(r.pods(), r.recorder(""))
	expectRemedy(t, r.group.Ready(nil), "other members are alive")
	r.start()
	r.otherLeaves()
	r.await("readiness", func() bool { return r.group.Ready(nil) == nil })
	r.neverJoined()
	r.forbid("")
	r.awaitSeen("", "ours", "theirs")
}
