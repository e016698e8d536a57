// Wakes an object that was created again when a child of its predecessor changes or goes.
//
// Without sharding, the child's event enqueues the name. But the child has the slot of the predecessor's uid. So the request
// reaches the gate of that slot's member, which finds the successor at the server and has it woken through the Lease.

package shardmanager

import (
	"context"
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"weir.dev/controllers/sharding"
)

// maxLag is how far the watch of a primary kind may be behind that of its children. A member leaves if a watch fails for so long.
const maxLag = 2 * time.Minute

// wakeSuccessor does nothing in a group without owned kinds, where every member sees the events of all children.
func (g *Group) wakeSuccessor(uid types.UID) {
	if slices.ContainsFunc(g.declared, func(d declaration) bool { return d.key == sharding.Owned }) {
		g.member.Wake(uid)
	}
}

// noteLostChild remembers that a child has gone while its owner seemed alive. The child's event may have overtaken the owner's
// deletion, and its request then finds the predecessor in the cache.
func (g *Group) noteLostChild(child metav1.Object) {
	k, key, uid := g.controllerOf(child)
	if k != nil && slices.ContainsFunc(g.cached(k, key), func(o metav1.Object) bool { return o.GetUID() == uid && o.GetDeletionTimestamp() == nil }) {
		k.lostChildren.Set(uid, nil, maxLag)
	}
}

// makeUpForLostChild is called for a deleted object, whose delete event the controller's predicates may drop.
func (c *shardedCache) makeUpForLostChild(k *kind, deleted client.Object) {
	if _, hasLost := k.lostChildren.Get(deleted.GetUID()); !hasLost {
		return
	}
	go func() {
		c.checks <- struct{}{}
		defer func() { <-c.checks }()
		ctx, cancel := context.WithTimeout(c.group.stopping, checkTimeout)
		defer cancel()
		if live, err := c.liveUID(ctx, k, client.ObjectKeyFromObject(deleted)); live != "" {
			c.group.wakeSuccessor(live)
		} else if err != nil && c.group.stopping.Err() == nil {
			c.group.logger.Error(err, "cannot tell whether an object was created again")
		}
	}()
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
