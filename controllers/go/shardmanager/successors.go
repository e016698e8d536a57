// Wakes an object that was created again when a child of its predecessor goes.
//
// Without sharding, the child's event enqueues the name. But the child has the slot of the predecessor's uid. So the member that
// sees the event asks the server who has the name now, and has that object's member woken through the Lease.

package shardmanager

import (
	"context"
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"weir.dev/controllers/sharding"
)

const (
	// gatherDelay lets the deletions of an object and of its children share one get.
	gatherDelay = time.Second
	// maxRetries takes four minutes, from a delay of one second. So the queue holds at most the names of that time.
	maxRetries = 8
)

// freedName is the name of a primary object that has been deleted.
type freedName struct {
	kind *kind
	key  client.ObjectKey
}

type freedNames = workqueue.TypedRateLimitingInterface[freedName]

// findSuccessors returns a queue whose names are looked up until the member leaves.
func (g *Group) findSuccessors() freedNames {
	names := workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[freedName](time.Second, time.Hour))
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

// isLeavingItsOwner is true for the updates that happen to the children of a deleted object. Other children of an owner that is
// not cached, as one outside the cache's selector, may change all the time.
func isLeavingItsOwner(old, child client.Object) bool {
	if old == nil || child == nil {
		return false
	}
	owner := metav1.GetControllerOfNoCopy(old)
	return child.GetDeletionTimestamp() != nil || owner != nil && !metav1.IsControlledBy(child, &metav1.ObjectMeta{UID: owner.UID})
}

// wake enqueues a successor as its controller's Owns would. An object that only may have missed an event has to pass the
// predicates of For, as in a take-over.
func (s *opened) wake(ctx context.Context, w sharding.Wake) error {
	handlers := s.allHandlers()
	if !slices.ContainsFunc(handlers, func(h controllerHandler) bool { return h.kind != nil && h.kind.key == sharding.Owned }) {
		return nil
	}
	objects := s.group.objects(s.kind)
	for _, o := range objects {
		if w.Has(o) {
			s.enqueue(reconcile.Request{Namespace: o.GetNamespace(), Name: o.GetName()}, 0)
		}
	}
	if !slices.ContainsFunc(objects, w.MayHave) {
		return nil
	}
	for _, h := range slices.DeleteFunc(handlers, func(h controllerHandler) bool { return !s.isFor(h) }) {
		events := serialHandler{h.events, h.mu}
		err := eachObject(ctx, h.informer.Informer, func(any) bool { return false }, func(item any) {
			if o := objectOf(item); o != nil && w.MayHave(o) {
				events.OnAdd(item, true)
			}
		})
		if err != nil {
			return fmt.Errorf("sharding: cannot enqueue the recent %s: %w", s.name, err)
		}
	}
	return nil
}
