// Wakes an object that was created again when a child of its predecessor changes or goes.
//
// Without sharding, the child's event enqueues the name. But the child has the slot of the predecessor's uid. So the request
// reaches the gate of that slot's member, which finds the successor at the server and has it woken through the Lease.

package shardmanager

import (
	"context"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"weir.dev/controllers/sharding"
)

// maxLag is how far the watch of a primary kind may be behind that of its children. The server ends one silent watch within
// ten minutes, a list that hangs fails after two, and a member leaves after two more minutes of failures.
const maxLag = 15 * time.Minute

// wakeSuccessor does nothing in a group without owned kinds, where every member sees the events of all children.
func (g *Group) wakeSuccessor(uid types.UID) {
	if slices.ContainsFunc(g.declared, func(d declaration) bool { return d.key == sharding.Owned }) {
		g.member.Wake(uid)
	}
}

// A child's request wakes no successor if the predecessor has no tombstone yet. That happens when the watch of the children is
// ahead of that of the primary kind. So a request is repeated if the deletion of its object is seen within maxLag.

// repeatAfterDeletion is for a deletion that is seen after the request. The predicates of For may drop its event.
func (s *opened) repeatAfterDeletion(h controllerHandler, deleted client.Object) {
	gate := s.gate.Load()
	if gate == nil || !s.watchesOwnedKind() || h.kind != s.kind {
		return
	}
	gate.deleted.set(deleted.GetUID(), struct{}{}, maxLag)
	key := client.ObjectKeyFromObject(deleted)
	if _, wasRequested := gate.requested.get(key); wasRequested && h.hasPredicates() {
		s.enqueue(reconcile.Request{NamespacedName: key}, 0)
	}
}

// wakeIfReplaced finds the successor at once if the deletion has been seen already, and only a second informer still has the object.
// The request goes on to the candidates, which were in the caches when it began.
func (g *gate) wakeIfReplaced(ctx context.Context, cached metav1.Object, candidates []metav1.Object) (isReplaced bool, _ error) {
	if _, isDeleted := g.deleted.get(cached.GetUID()); !isDeleted {
		return false, nil
	}
	key := client.ObjectKey{Namespace: cached.GetNamespace(), Name: cached.GetName()}
	live, err := g.group.cache.liveUID(ctx, g.kind, key)
	switch live {
	case "":
		return false, err
	case cached.GetUID():
		// The object had only left the cache's selector.
		g.deleted.delete(live)
		return false, nil
	}
	// A candidate needs no wake, which would only bring the request back.
	if !slices.ContainsFunc(candidates, func(o metav1.Object) bool { return o.GetUID() == live }) {
		g.group.wakeSuccessor(live)
	}
	return true, nil
}

func (s *opened) watchesOwnedKind() bool {
	return slices.ContainsFunc(s.allHandlers(), func(h controllerHandler) bool { return h.kind != nil && h.kind.key == sharding.Owned })
}

// wake enqueues a successor as its controller's Owns would. An object that only may have missed an event has to pass the
// predicates of For, as in a take-over.
func (s *opened) wake(w sharding.Wake) {
	if !s.watchesOwnedKind() {
		return
	}
	handlers := s.primaryHandlers()
	for _, informer := range s.group.informers(s.kind) {
		for _, item := range informer.GetStore().List() {
			o := objectOf(item)
			if o == nil {
				continue
			}
			isSwept := w.MayHave(o)
			// Without a watch of the kind, the controller has sources of its own, whose filters the library cannot see.
			if w.Has(o) || isSwept && len(handlers) == 0 {
				s.enqueue(reconcile.Request{NamespacedName: client.ObjectKeyFromObject(o)}, 0)
			}
			for _, h := range handlers {
				if isSwept && h.informer.form == informer.form {
					serialHandler{h.events, h.mu}.OnAdd(item, true)
				}
			}
		}
	}
}

// primaryHandlers returns the handlers of For, or without one, all handlers of the primary kind.
func (s *opened) primaryHandlers() []controllerHandler {
	handlers := s.allHandlers()
	hasFor := slices.ContainsFunc(handlers, s.isFor)
	return slices.DeleteFunc(handlers, func(h controllerHandler) bool { return h.kind != s.kind || hasFor && !s.isFor(h) })
}
