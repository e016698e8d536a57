// Lets the owner of a slot reconcile the objects that were deleted from it. A request has only a name, so a tombstone keeps
// the uid, and with it the slot.
//
// If a request names an object that is not cached, the library takes the slot from the tombstone's uid. If
// that slot is open, the library gets the object of that name from the server, and calls the reconciler only
// after a 404. If the server has an object with another uid, the tombstone ends.

package shardmanager

import (
	"context"
	"fmt"
	"maps"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/apiutil"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"weir.dev/controllers/sharding"
)

// reconcileDeleted calls inner if the name has a tombstone in an open slot, and the server has no object of that name.
func (g *Group) reconcileDeleted(ctx context.Context, k *kind, request reconcile.Request, inner reconcile.Reconciler) (reconcile.Result, error) {
	deleted := k.tombstone(request.NamespacedName)
	if deleted == nil {
		return reconcile.Result{}, nil
	}
	ctx, done, ok := g.admit(ctx, k, deleted)
	if !ok {
		return reconcile.Result{}, nil
	}
	defer done()
	key := client.ObjectKeyFromObject(deleted)
	live, err := g.cache.liveUID(ctx, k, key)
	if live != "" {
		if live != deleted.UID {
			k.tombstones.supersede(key, deleted.UID)
		}
		return reconcile.Result{}, nil
	}
	var result reconcile.Result
	if err == nil {
		result, err = inner.Reconcile(ctx, request)
	}
	k.tombstones.renew(key, deleted.UID, result.RequeueAfter)
	return result, err
}

// tombstone returns nil if there is none.
func (k *kind) tombstone(key client.ObjectKey) *metav1.PartialObjectMetadata {
	for _, key := range keysOf(key) {
		if uid := k.tombstones.uid(key); uid != "" {
			return &metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name, UID: uid}}
		}
	}
	return nil
}

// liveUID returns no uid if an unsharded cache would lack the name. It may have been created again in another slot.
func (c *shardedCache) liveUID(ctx context.Context, k *kind, key client.ObjectKey) (types.UID, error) {
	found, err := c.lookUpMetadata(ctx, k, key)
	if err != nil {
		return "", fmt.Errorf("sharding: cannot tell whether the %s %s was deleted: %w", k.gvk.Kind, key, err)
	} else if found == nil {
		return "", nil
	}
	return found.GetUID(), nil
}

// bury leaves a tombstone if the slot is open. Objects that move away leave the cache only after their slot has closed.
func (g *Group) bury(k *kind, key client.ObjectKey, uid types.UID) {
	if done, isOpen := g.member.Admit(uid); isOpen {
		k.tombstones.add(key, uid)
		done()
	}
}

// buryOwner leaves a tombstone for a child's controller that is primary and not cached, and returns its kind and key.
func (c *shardedCache) buryOwner(child metav1.Object) (*kind, client.ObjectKey) {
	owner := metav1.GetControllerOfNoCopy(child)
	if owner == nil {
		return nil, client.ObjectKey{}
	}
	g := c.group
	g.mu.RLock()
	k := g.kinds[schema.FromAPIVersionAndKind(owner.APIVersion, owner.Kind).GroupKind()]
	g.mu.RUnlock()
	key := client.ObjectKey{Namespace: child.GetNamespace(), Name: owner.Name}
	if k == nil || k.key != sharding.Primary || len(g.cached(k, key)) > 0 {
		return nil, client.ObjectKey{}
	}
	if isNamespaced, err := apiutil.IsGVKNamespaced(k.gvk, c.mapper); err == nil && !isNamespaced {
		key.Namespace = ""
	}
	g.bury(k, key, owner.UID)
	return k, key
}

// missingOwners returns the objects of the slots that are gone but have left children. No member may have seen their deletion.
func (g *Group) missingOwners(primary *kind, slots sharding.Slots) (keys []client.ObjectKey) {
	g.mu.RLock()
	owned := slices.DeleteFunc(slices.Collect(maps.Values(g.kinds)), func(k *kind) bool { return k.key != sharding.Owned })
	g.mu.RUnlock()
	for _, k := range owned {
		for _, child := range g.objects(k) {
			if owner := metav1.GetControllerOfNoCopy(child); owner == nil || !slots.Has(sharding.SlotOf(owner.UID)) {
				continue
			}
			if ownerKind, key := g.cache.buryOwner(child); ownerKind == primary {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

// tombstoneHandler leaves the tombstone for an event before the controller's handler enqueues its request.
type tombstoneHandler struct {
	next  toolscache.ResourceEventHandler
	cache *shardedCache
	kind  *kind
}

func (h tombstoneHandler) OnAdd(item any, isInInitialList bool) {
	h.noteChild(item)
	h.next.OnAdd(item, isInInitialList)
}

func (h tombstoneHandler) OnUpdate(old, item any) {
	h.noteChild(old)
	h.noteChild(item)
	h.next.OnUpdate(old, item)
}

func (h tombstoneHandler) OnDelete(item any) {
	last := objectOf(item)
	if last != nil && h.kind.key == sharding.Primary {
		h.cache.group.bury(h.kind, client.ObjectKeyFromObject(last), last.GetUID())
	}
	h.noteChild(last)
	h.next.OnDelete(item)
}

func (h tombstoneHandler) noteChild(item any) {
	if child, hasMetadata := item.(metav1.Object); hasMetadata && h.kind.key == sharding.Owned {
		h.cache.buryOwner(child)
	}
}
