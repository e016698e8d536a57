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
	utilcache "k8s.io/apimachinery/pkg/util/cache"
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

// overtaking pairs the deletion of an object with that of a child, if the child's request has found the object still cached. The
// watch of the children may be ahead of the object's, or of that of a second informer. The controller's predicates may drop the
// object's own delete event.
type overtaking struct {
	// lostChild and deleted have the uids for which that event has come within maxLag.
	lostChild, deleted *utilcache.Expiring
}

func newOvertaking() overtaking { return overtaking{utilcache.NewExpiring(), utilcache.NewExpiring()} }

// pair records one of the two events, and reports whether the other has come.
func pair(uid types.UID, own, other *utilcache.Expiring) bool {
	own.Set(uid, nil, maxLag)
	_, hasOther := other.Get(uid)
	return hasOther
}

func (c *shardedCache) noteDeletedChild(child metav1.Object) {
	k, key, uid := c.group.controllerOf(child)
	seemsAlive := func(o metav1.Object) bool { return o.GetUID() == uid && o.GetDeletionTimestamp() == nil }
	if k != nil && slices.ContainsFunc(c.group.cached(k, key), seemsAlive) && pair(uid, k.overtaking.lostChild, k.overtaking.deleted) {
		go c.findSuccessor(k, key)
	}
}

func (c *shardedCache) noteDeletedObject(k *kind, deleted client.Object) {
	if pair(deleted.GetUID(), k.overtaking.deleted, k.overtaking.lostChild) {
		go c.findSuccessor(k, client.ObjectKeyFromObject(deleted))
	}
}

// findSuccessor retries until the server has answered or the member leaves.
func (c *shardedCache) findSuccessor(k *kind, key client.ObjectKey) {
	c.checks <- struct{}{}
	defer func() { <-c.checks }()
	_ = checkBackoff.DelayFunc().Until(c.group.stopping, true, true, func(ctx context.Context) (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, checkTimeout)
		defer cancel()
		live, err := c.liveUID(ctx, k, key)
		if live != "" {
			c.group.wakeSuccessor(live)
		} else if err != nil && c.group.stopping.Err() == nil {
			c.group.logger.Info("cannot tell whether an object was created again; retrying", "err", err)
		}
		return err == nil, nil
	})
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
			return fmt.Errorf("sharding: cannot enqueue the %s that may have missed an event: %w", s.name, err)
		}
	}
	return nil
}
