// Wakes an object that was created again when a child of its predecessor changes or goes.
//
// Without sharding, the child's event enqueues the name. But the child has the slot of the predecessor's uid. So the member that
// sees the event asks the server who has the name now, and has that object's member woken through the Lease.

package shardmanager

import (
	"context"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/handler"

	"weir.dev/controllers/sharding"
)

const (
	// gatherDelay lets the deletions of an object and of its children share one get.
	gatherDelay = time.Second
	// maxRetries takes 11 minutes with the default backoff. So the queue holds at most the names that were deleted in that time.
	maxRetries = 17
)

// freedName is the name of a primary object that has been deleted.
type freedName struct {
	kind *kind
	key  client.ObjectKey
}

type freedNames = workqueue.TypedRateLimitingInterface[freedName]

// findSuccessors returns a queue whose names are looked up until the member leaves.
func (g *Group) findSuccessors() freedNames {
	names := workqueue.NewTypedRateLimitingQueue(workqueue.DefaultTypedControllerRateLimiter[freedName]())
	context.AfterFunc(g.stopping, names.ShutDown)
	for range maxChecks {
		go func() {
			for name, isOver := names.Get(); !isOver; name, isOver = names.Get() {
				if err := g.wakeSuccessor(name); err == nil || g.stopping.Err() != nil {
					names.Forget(name)
				} else if names.NumRequeues(name) < maxRetries {
					names.AddRateLimited(name)
				} else {
					names.Forget(name)
					g.logger.Error(err, "cannot tell whether an object was created again", "kind", name.kind.gvk.Kind, "name", name.key.String())
				}
				names.Done(name)
			}
		}()
	}
	return names
}

// lookForSuccessor leaves a slot that is not open to the wake that follows its opening. In a group without owned kinds, every
// member sees the events of all children.
func (g *Group) lookForSuccessor(k *kind, key client.ObjectKey, deleted types.UID) {
	if g.isOpen(deleted) && slices.ContainsFunc(g.declared, func(d declaration) bool { return d.key == sharding.Owned }) {
		g.freedNames().AddAfter(freedName{k, key}, gatherDelay)
	}
}

func (g *Group) wakeSuccessor(name freedName) error {
	ctx, cancel := context.WithTimeout(g.stopping, checkTimeout)
	defer cancel()
	found, err := g.cache.lookUpMetadata(ctx, name.kind, name.key)
	if found != nil && err == nil {
		g.member.Wake(found)
	}
	return err
}

// wake enqueues only objects that the controller has reconciled before. No other object can be waiting, and the controller's
// predicates may exclude it.
func (s *opened) wake(w sharding.Wake) {
	if !slices.ContainsFunc(s.allHandlers(), func(h controllerHandler) bool { return h.kind != nil && h.kind.key == sharding.Owned }) {
		return
	}
	for _, gate := range s.possibleGates() {
		for _, request := range gate.reconciled.all() {
			if cached := s.group.cached(s.kind, request.NamespacedName); len(cached) == 0 {
				gate.reconciled.remove(request)
			} else if slices.ContainsFunc(cached, w.Has) {
				s.enqueue(request, handler.LowPriority)
			}
		}
	}
}

// possibleGates has more than one gate only if a reconciler around the gate has dropped the probe.
func (s *opened) possibleGates() []*gate {
	if answered := s.gate.Load(); answered != nil {
		return []*gate{answered}
	}
	s.group.mu.RLock()
	defer s.group.mu.RUnlock()
	return slices.Clone(s.kind.gates)
}
