// Keeps the requests that a gate could not admit, until their slot opens in this member.
//
// A take-over finds the objects of a slot in the cache. It cannot find a name without an object, or a request that only an
// event of a channel has caused.

package shardmanager

import (
	"maps"
	"slices"
	"sync"

	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

// waitingGeneration bounds the requests. Most concern other members and are never needed. A gate keeps the latest 50,000 to
// 100,000 of them, which at about 100 bytes each is up to 10 MB, and forgets older ones.
const waitingGeneration = 50_000

type waitingRequests struct {
	mu           sync.Mutex
	newer, older map[reconcile.Request]struct{}
}

func (w *waitingRequests) add(request reconcile.Request) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.newer == nil || len(w.newer) >= waitingGeneration {
		w.older = w.newer
		w.newer = map[reconcile.Request]struct{}{}
	}
	delete(w.older, request)
	w.newer[request] = struct{}{}
}

func (w *waitingRequests) remove(request reconcile.Request) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.newer, request)
	delete(w.older, request)
}

func (w *waitingRequests) all() []reconcile.Request {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.AppendSeq(slices.Collect(maps.Keys(w.older)), maps.Keys(w.newer))
}
