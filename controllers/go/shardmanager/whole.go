// Widens the informers of a sharded kind to all its objects, once a reader needs more than this member's part.
//
// The same store then answers every read, and feeds every handler. A second cache would hold the part twice, give each handler
// its events twice, and could lag behind the event that has caused a reconcile.

package shardmanager

import (
	"context"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/controller-runtime/pkg/cache"
)

// form identifies the informers of a cache for one kind, of which there is one for each namespace.
type form struct {
	gvk                        schema.GroupVersionKind
	isUnstructured, isMetadata bool
}

func (g *Group) informersOf(k *kind, f form) []*partInformer {
	return slices.DeleteFunc(g.informers(k), func(i *partInformer) bool { return i.form != f })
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
	return len(informers) > 0 && !slices.ContainsFunc(informers, func(i *partInformer) bool { return !i.isWhole() })
}

func (i *partInformer) isWhole() bool {
	select {
	case <-i.whole.Widened():
		return true
	default:
		return false
	}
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
	c.group.widen(k, f, reason)
	for _, informer := range c.group.informersOf(k, f) {
		select {
		case <-informer.whole.Widened():
		case <-ctx.Done():
			return fmt.Errorf("sharding: waiting for all objects of %s: %w", f.gvk.Kind, context.Cause(ctx))
		}
	}
	return nil
}
