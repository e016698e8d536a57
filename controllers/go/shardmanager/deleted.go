// Chooses the member that reconciles a name without an object. A request has only a name, and so no slot.
//
// A tombstone keeps the uid of a deleted object, and with it the slot. Without a tombstone in an open slot, the name's own hash
// gives the slot. In both cases the library first asks the server, since another member may cache an object of that name. If
// that has another uid, the tombstone ends, and the request goes on to that object's member as a wake.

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

// reconcileDeleted calls the reconciler if the server has no object of the tombstone's name.
func (g *gate) reconcileDeleted(ctx context.Context, request reconcile.Request, deleted client.Object) (reconcile.Result, error) {
	key := client.ObjectKeyFromObject(deleted)
	live, err := g.group.cache.liveUID(ctx, g.kind, key)
	if live != "" {
		if live != deleted.GetUID() {
			g.kind.tombstones.supersede(key, deleted.GetUID())
			g.group.wakeSuccessor(live)
		}
		return reconcile.Result{}, nil
	}
	var result reconcile.Result
	if err == nil {
		result, err = g.call(ctx, request)
	}
	g.kind.tombstones.renew(key, deleted.GetUID(), result.RequeueAfter)
	return result, err
}

// standIn returns an object whose uid is made of the request's name, and so has the same slot in every member.
func (g *gate) standIn(request reconcile.Request) client.Object {
	key := g.group.cache.scoped(g.kind, request.NamespacedName)
	return &metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name, UID: types.UID(key.String())}}
}

// reconcileUnknown calls the reconciler unless the name has an object, whose owner gets the same request.
func (g *gate) reconcileUnknown(ctx context.Context, request reconcile.Request) (reconcile.Result, error) {
	key := request.NamespacedName
	// If a widened informer lags behind a deletion, the object's owner has a tombstone.
	if len(g.group.stored(g.kind, key, anyPart)) > 0 {
		return reconcile.Result{}, nil
	} else if delay := g.kind.elsewhere.untilNextGet(key); delay > 0 {
		return reconcile.Result{RequeueAfter: delay}, nil
	}
	live, err := g.group.cache.liveUID(ctx, g.kind, key)
	if err != nil {
		return reconcile.Result{}, err
	} else if live != "" {
		g.kind.elsewhere.add(key)
		return reconcile.Result{}, nil
	}
	return g.call(ctx, request)
}

// scoped removes the namespace from the key of a cluster-scoped object.
func (c *shardedCache) scoped(k *kind, key client.ObjectKey) client.ObjectKey {
	if isNamespaced, err := apiutil.IsGVKNamespaced(k.gvk, c.mapper); err == nil && !isNamespaced {
		key.Namespace = ""
	}
	return key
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
		return "", fmt.Errorf("sharding: cannot tell whether the %s %s exists: %w", k.gvk.Kind, key, err)
	} else if found == nil {
		return "", nil
	}
	return found.GetUID(), nil
}

// bury leaves a tombstone if the slot is open.
func (g *Group) bury(k *kind, key client.ObjectKey, uid types.UID) {
	if g.isOpen(uid) {
		k.tombstones.add(key, uid)
	}
}

func (g *Group) isOpen(uid types.UID) bool {
	done, isOpen := g.member.Admit(uid)
	if isOpen {
		done()
	}
	return isOpen
}

// controllerOf returns a nil kind unless the child's controller is primary.
func (g *Group) controllerOf(child metav1.Object) (*kind, client.ObjectKey, types.UID) {
	owner := metav1.GetControllerOfNoCopy(child)
	if owner == nil {
		return nil, client.ObjectKey{}, ""
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	k := g.kinds[schema.FromAPIVersionAndKind(owner.APIVersion, owner.Kind).GroupKind()]
	if k == nil || k.key != sharding.Primary {
		return nil, client.ObjectKey{}, ""
	}
	return k, client.ObjectKey{Namespace: child.GetNamespace(), Name: owner.Name}, owner.UID
}

// buryOwner leaves a tombstone for a child's controller that is primary and not cached, and returns its kind and key.
func (c *shardedCache) buryOwner(child metav1.Object) (*kind, client.ObjectKey) {
	k, key, uid := c.group.controllerOf(child)
	if k == nil || len(c.group.cached(k, key)) > 0 {
		return nil, client.ObjectKey{}
	}
	key = c.scoped(k, key)
	c.group.bury(k, key, uid)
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
	kind  *kind // nil for children whose kind is not declared
	// afterDeletion is called once a primary object has its tombstone.
	afterDeletion func(client.Object)
}

func (h tombstoneHandler) isPrimary() bool { return h.kind != nil && h.kind.key == sharding.Primary }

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
	if last != nil && h.isPrimary() {
		h.cache.group.bury(h.kind, client.ObjectKeyFromObject(last), last.GetUID())
		h.afterDeletion(last)
	}
	h.noteChild(last)
	h.next.OnDelete(item)
}

func (h tombstoneHandler) noteChild(item any) {
	if child, hasMetadata := item.(metav1.Object); hasMetadata && !h.isPrimary() {
		h.cache.buryOwner(child)
	}
}
