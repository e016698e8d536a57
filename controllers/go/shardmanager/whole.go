// Widens the informers of a sharded kind to all its objects, once a reader needs more than this member's part.
//
// A widened informer's store answers every read, and feeds every handler. A second cache would hold the part twice, give
// each handler its events twice, and could lag behind the event that has caused a reconcile.

package shardmanager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/runtime/schema"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

var errInformerStopped = errors.New("the informer has stopped")

// form identifies the informers of a cache for one kind, of which there is one for each namespace.
type form struct {
	gvk                        schema.GroupVersionKind
	isUnstructured, isMetadata bool
}

// informersOf includes those that have stopped with the cache, which webhooks read until the manager ends.
func (g *Group) informersOf(k *kind, f form) []*partInformer {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return slices.DeleteFunc(slices.Clone(k.informers), func(i *partInformer) bool { return i.form != f })
}

// RemoveInformer forgets the informers at once. They stop later, when the next reader may have started others that hold a part.
func (c *shardedCache) RemoveInformer(ctx context.Context, o client.Object) error {
	if k, f := c.formOf(o); k != nil {
		c.group.mu.Lock()
		k.informers = slices.DeleteFunc(k.informers, func(i *partInformer) bool { return i.form == f })
		c.group.mu.Unlock()
	}
	return c.Cache.RemoveInformer(ctx, o)
}

// widen does not wait for the objects.
func (g *Group) widen(k *kind, f form, reason string) {
	isFirst := false
	for _, informer := range g.informersOf(k, f) {
		isFirst = informer.whole.Widen() || isFirst
	}
	if isFirst {
		g.logger.Info("caching all objects of a sharded kind in this replica", "kind", f.gvk.GroupKind().String(), "reason", reason)
	}
}

// isWhole is true once the cache holds all objects of the form.
func (g *Group) isWhole(k *kind, f form) bool {
	informers := g.informersOf(k, f)
	return len(informers) > 0 && !slices.ContainsFunc(informers, func(i *partInformer) bool { return !i.whole.IsWhole() })
}

// fromWhole returns the object from the store of a form that is whole, or nil.
func (g *Group) fromWhole(k *kind, f form, key client.ObjectKey) client.Object {
	for _, informer := range g.informersOf(k, f) {
		if item, found, _ := informer.GetStore().GetByKey(toolscache.NamespacedNameAsObjectName(key).String()); found {
			return objectOf(item)
		}
	}
	return nil
}

// awaitWhole returns once the cache holds all objects of the form.
func (c *shardedCache) awaitWhole(ctx context.Context, k *kind, f form, reason string) error {
	if c.group.isWhole(k, f) {
		return nil
	} else if !c.isStarted.Load() {
		return &cache.ErrCacheNotStarted{}
	}
	example, err := c.blank(f)
	if err != nil {
		return err
	}
	if _, err := c.Cache.GetInformer(ctx, example, cache.BlockUntilSynced(false)); err != nil {
		return err
	}
	return c.group.widenAndWait(ctx, k, f, reason)
}

func (g *Group) widenAndWait(ctx context.Context, k *kind, f form, reason string) error {
	g.widen(k, f, reason)
	for _, informer := range g.informersOf(k, f) {
		informer.whole.AwaitWhole(ctx)
	}
	if !g.isWhole(k, f) {
		return fmt.Errorf("sharding: waiting for all objects of %s: %w", f.gvk.Kind, cmp.Or(context.Cause(ctx), errInformerStopped))
	}
	return nil
}
