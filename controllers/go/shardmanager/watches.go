// Connects each watch of a controller to the events that it needs: those of this member's part, or all.

package shardmanager

import (
	"context"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"weir.dev/controllers/internal/whole"
	"weir.dev/controllers/sharding"
)

type registration = toolscache.ResourceEventHandlerRegistration

func (c *shardedCache) GetInformer(ctx context.Context, o client.Object, options ...cache.InformerGetOption) (cache.Informer, error) {
	informer, err := c.Cache.GetInformer(ctx, o, options...)
	if err != nil {
		return nil, err
	}
	routed := routedInformer{Informer: informer, cache: c}
	routed.kind, routed.form = c.formOf(o)
	if indexed, hasStore := informer.(toolscache.SharedIndexInformer); hasStore {
		return routedIndexInformer{indexed, routed}, nil
	}
	return routed, nil
}

func (c *shardedCache) GetInformerForKind(ctx context.Context, gvk schema.GroupVersionKind, options ...cache.InformerGetOption) (cache.Informer, error) {
	example, err := c.blank(form{gvk: gvk})
	if err != nil {
		return nil, err
	}
	return c.GetInformer(ctx, example, options...)
}

// routedInformer intercepts the handlers that the sources of controller-runtime, or the program itself, add.
type routedInformer struct {
	cache.Informer
	cache *shardedCache
	kind  *kind // nil if it is not declared
	form  form
}

// routedIndexInformer keeps the store within the reach of a type assertion.
type routedIndexInformer struct {
	toolscache.SharedIndexInformer
	routed routedInformer
}

func (i routedIndexInformer) AddEventHandler(events toolscache.ResourceEventHandler) (registration, error) {
	return i.routed.AddEventHandler(events)
}

func (i routedIndexInformer) AddEventHandlerWithResyncPeriod(events toolscache.ResourceEventHandler, period time.Duration) (registration, error) {
	return i.routed.AddEventHandlerWithResyncPeriod(events, period)
}

func (i routedIndexInformer) AddEventHandlerWithOptions(events toolscache.ResourceEventHandler, options toolscache.HandlerOptions) (registration, error) {
	return i.routed.AddEventHandlerWithOptions(events, options)
}

func (i routedInformer) AddEventHandler(events toolscache.ResourceEventHandler) (registration, error) {
	return i.Informer.AddEventHandler(i.forProgram(events))
}

func (i routedInformer) AddEventHandlerWithResyncPeriod(events toolscache.ResourceEventHandler, period time.Duration) (registration, error) {
	return i.Informer.AddEventHandlerWithResyncPeriod(i.forProgram(events), period)
}

func (i routedInformer) AddEventHandlerWithOptions(events toolscache.ResourceEventHandler, options toolscache.HandlerOptions) (registration, error) {
	if !isFromController(events) {
		return i.Informer.AddEventHandlerWithOptions(i.forProgram(events), options)
	}
	h, err := inspectHandler(events, i)
	if err != nil {
		return nil, err
	}
	events = serialHandler{events, h.mu}
	// A controller starts its sources all at once, so its queue may not be known yet. The group reports a missing source.
	_ = i.cache.group.awaitSources(context.Background())
	s := i.cache.group.bind(unboundHandler{h, func(late *opened) {
		// The handler of a declared kind has been added as that of an unsharded controller, and so gets every event.
		if i.kind == nil {
			i.cache.group.need(i.form.gvk.GroupKind())
		} else if !late.staysInSlot(h, i.form) {
			i.kind.isReferenced.Store(true)
		}
	}})
	if i.kind == nil {
		if s != nil {
			i.cache.group.need(i.form.gvk.GroupKind())
			if s.staysInSlot(h, i.form) && s.isPlainOwns(h) {
				events = ownObjects{i.withTombstones(events), s, h}
			}
		}
		return i.Informer.AddEventHandlerWithOptions(events, options)
	}
	if s == nil {
		if err := i.widenForHandler("a controller that is not sharded watches it"); err != nil {
			return nil, err
		}
		return i.Informer.AddEventHandlerWithOptions(whole.ForAll(withoutMoves{i.withTombstones(events)}), options)
	}
	return i.addSharded(s, h, events, options)
}

func (i routedInformer) withTombstones(events toolscache.ResourceEventHandler) tombstoneHandler {
	return tombstoneHandler{next: events, cache: i.cache, kind: i.kind, afterDeletion: func(client.Object) {}}
}

// widenForHandler waits for all objects. A controller starts its workers once its handlers have seen what was in the store.
func (i routedInformer) widenForHandler(reason string) error {
	g := i.cache.group
	// The member checks its rights only once the workers run.
	if informers := g.informersOf(i.kind, i.form); len(informers) > 0 && !g.isWhole(i.kind, i.form) {
		if err := informers[0].whole.CheckRights(g.stopping); err != nil {
			return err
		}
	}
	return g.widenAndWait(g.stopping, i.kind, i.form, reason)
}

// ownObjects stands between the informer of an undeclared kind and the handler of an Owns, and drops the events that concern
// other members. Their requests would cost gets, and a deleted object would be cleaned up in two members.
type ownObjects struct {
	next    toolscache.ResourceEventHandler
	source  *opened
	handler controllerHandler
}

func (h ownObjects) OnAdd(item any, isInInitialList bool) {
	if h.isNeeded(item) {
		h.next.OnAdd(item, isInInitialList)
	}
}

func (h ownObjects) OnUpdate(old, item any) {
	if h.isNeeded(old) || h.isNeeded(item) {
		h.next.OnUpdate(old, item)
	}
}

func (h ownObjects) OnDelete(item any) {
	if h.isNeeded(item) {
		h.next.OnDelete(item)
	}
}

func (h ownObjects) isNeeded(item any) bool {
	child := objectOf(item)
	if child == nil || !h.source.isPlainOwns(h.handler) {
		return true
	}
	owner := metav1.GetControllerOfNoCopy(child)
	if owner == nil {
		return false
	}
	g := h.source.group
	return g.isOpen(owner.UID) || len(g.cached(h.source.kind, client.ObjectKey{Namespace: child.GetNamespace(), Name: owner.Name})) > 0
}

// needsBeyondPart is true if a handler needs the events of an object in another member's slot. For never does. A plain Owns
// does if this member has an object with the owner's name, which is the owner's successor.
func (s *opened) needsBeyondPart(h controllerHandler, item any) bool {
	o := objectOf(item)
	switch {
	case o == nil || s.isFor(h):
		return false
	case !s.isPlainOwns(h):
		return true
	}
	owner := metav1.GetControllerOfNoCopy(o)
	if owner == nil {
		return false
	}
	named := s.group.cached(s.kind, client.ObjectKey{Namespace: o.GetNamespace(), Name: owner.Name})
	return slices.ContainsFunc(named, func(cached metav1.Object) bool { return cached.GetUID() != owner.UID })
}

// addSharded adds the handler of a sharded controller, and widens the informer if it needs more than this member's part.
func (i routedInformer) addSharded(s *opened, h controllerHandler, events toolscache.ResourceEventHandler, options toolscache.HandlerOptions) (registration, error) {
	if !s.staysInSlot(h, i.form) {
		i.kind.isReferenced.Store(true)
		if err := i.widenForHandler("a sharded controller watches it other than by For or Owns"); err != nil {
			return nil, err
		}
	} else if i.kind.key == sharding.Owned && s.owns == nil {
		if err := i.coverOtherOwners(); err != nil {
			return nil, err
		}
	}
	buried := i.withTombstones(events)
	buried.afterDeletion = func(deleted client.Object) { s.repeatAfterDeletion(h, deleted) }
	return i.Informer.AddEventHandlerWithOptions(whole.Handler{
		ResourceEventHandler: s.forController(h, buried),
		Wants:                func(item any) bool { return s.needsBeyondPart(h, item) },
	}, options)
}

// coverOtherOwners is for an Owns that Complete has not seen, and that may match every owner.
func (i routedInformer) coverOtherOwners() (err error) {
	if i.kind.hasOnlyChildren {
		_, err = i.Informer.AddEventHandler(i.cache.reportOtherOwner(i.kind, i.form))
	} else {
		i.cache.group.widen(i.kind, i.form, "a controller that Complete has not built owns it; "+declareOnlyChildren)
	}
	return err
}

// staysInSlot is true if the handler enqueues only objects in the slot of the event's object. Call it once for a handler.
func (s *opened) staysInSlot(h controllerHandler, f form) bool {
	if h.kind != nil && h.kind.key == sharding.Primary {
		return s.isFor(h)
	} else if isLikeOwns := h.enqueuesOwner(); !isLikeOwns || s.owns == nil {
		return isLikeOwns
	}
	// It does not matter which handler is one too many: all of them get the events of all objects.
	s.handlersMu.Lock()
	defer s.handlersMu.Unlock()
	s.owns[f]--
	return s.owns[f] >= 0
}

// isPlainOwns is true if the handler is known to be that of an Owns that follows only the controlling owner. It becomes false
// when the controller turns out to have a further handler that looks the same.
func (s *opened) isPlainOwns(h controllerHandler) bool {
	s.handlersMu.RLock()
	defer s.handlersMu.RUnlock()
	remaining, isOwned := s.owns[h.informer.form]
	return isOwned && remaining >= 0 && h.enqueuesOwner() && (h.kind == nil || h.kind.key == sharding.Owned)
}

// unboundHandler belongs to no sharded controller yet. Nothing announces a controller that shares both its gate and its
// source with another.
type unboundHandler struct {
	controllerHandler
	onLateBind func(*opened)
}

// bind returns the source of the handler's controller, or nil if none has started.
func (g *Group) bind(h unboundHandler) *opened {
	g.bindMu.Lock()
	defer g.bindMu.Unlock()
	sources := slices.DeleteFunc(g.allSources(), func(s *opened) bool { return !s.bind(h.controllerHandler) })
	if len(sources) == 0 {
		g.unbound = append(g.unbound, h)
		return nil
	}
	// A controller may have a source for each of several primary kinds.
	return sources[max(0, slices.IndexFunc(sources, func(s *opened) bool { return s.kind == h.kind }))]
}

// markStarted also binds the handlers that the controller has added before.
func (s *opened) markStarted() {
	s.group.bindMu.Lock()
	defer s.group.bindMu.Unlock()
	close(s.started)
	for _, h := range s.group.unbound {
		if s.bind(h.controllerHandler) {
			h.onLateBind(s)
		}
	}
}

// bind records the handler, and returns true, if it belongs to the source's controller.
func (s *opened) bind(h controllerHandler) bool {
	select {
	case <-s.started:
	default:
		return false
	}
	if !h.feeds(s.queue) {
		return false
	}
	s.handlersMu.Lock()
	defer s.handlersMu.Unlock()
	s.handlers = append(s.handlers, h)
	return true
}

// isHandling is true for the context that an event handler of the source's controller is called with.
func (s *opened) isHandling(ctx context.Context) bool {
	s.handlersMu.RLock()
	defer s.handlersMu.RUnlock()
	// Unlike source.Kind, source.Informer uses the controller's own context, which other runnables have too.
	return slices.ContainsFunc(s.handlers, func(h controllerHandler) bool { return h.derives(ctx) && !h.derives(s.ctx) })
}

// isHandling is true for the context of a sharded controller's event handler. With a source.Informer, it may also be true for
// that of another runnable.
func (g *Group) isHandling(ctx context.Context) bool {
	return slices.ContainsFunc(g.allSources(), func(s *opened) bool {
		return slices.ContainsFunc(s.allHandlers(), func(h controllerHandler) bool { return h.derives(ctx) })
	})
}

func (s *opened) allHandlers() []controllerHandler {
	s.handlersMu.RLock()
	defer s.handlersMu.RUnlock()
	return slices.Clone(s.handlers)
}

// watchesPrimary is false if the gate would never find an object, or would look up the names of another kind.
func (s *opened) watchesPrimary() bool {
	s.handlersMu.RLock()
	defer s.handlersMu.RUnlock()
	if len(s.handlers) == 0 {
		return len(s.group.informers(s.kind)) > 0
	}
	return slices.ContainsFunc(s.handlers, func(h controllerHandler) bool { return h.kind == s.kind })
}
