// The notifications for a sharded informer's handlers: additions and deletions that are moves, and errors of lists and watches.

package sharding

import (
	"context"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	"k8s.io/client-go/tools/cache"

	"weir.dev/controllers/internal/moved"
)

// Moved reports whether the object of a sharded informer's delete event has only gone to another member. Drop its state from
// memory in either case, but clean up only after a real deletion.
//
// A child that gets an owner in another member's slot, or loses its owner, leaves an informer of [Member.NewInformer] as it
// would leave a label selector: like a deleted object. In a manager's cache, package shardmanager reports it as moved.
func Moved(item any) bool { return moved.IsMarked(item) }

func (i *informer) SetTransform(transform cache.TransformFunc) error {
	return i.SharedIndexInformer.SetTransform(moved.KeepingMark(transform))
}

func (i *informer) AddEventHandler(handler cache.ResourceEventHandler) (cache.ResourceEventHandlerRegistration, error) {
	return i.AddEventHandlerWithOptions(handler, cache.HandlerOptions{})
}

func (i *informer) AddEventHandlerWithResyncPeriod(handler cache.ResourceEventHandler, period time.Duration) (cache.ResourceEventHandlerRegistration, error) {
	return i.AddEventHandlerWithOptions(handler, cache.HandlerOptions{ResyncPeriod: &period})
}

func (i *informer) AddEventHandlerWithOptions(handler cache.ResourceEventHandler, options cache.HandlerOptions) (cache.ResourceEventHandlerRegistration, error) {
	v := i.source.newView(handler)
	added, err := i.SharedIndexInformer.AddEventHandlerWithOptions(v, options)
	if err == nil {
		i.source.views.Store(added, v)
		// A slot may have moved since the view's first event.
		go v.followPart()
	}
	return added, err
}

func (i *informer) RemoveEventHandler(added cache.ResourceEventHandlerRegistration) error {
	i.source.views.Delete(added)
	return i.SharedIndexInformer.RemoveEventHandler(added)
}

// takeOverHandler presents a slot's first list as an initial list, whose objects a priority queue puts behind changes.
type takeOverHandler struct {
	cache.ResourceEventHandler
	source *source
}

func (h takeOverHandler) OnAdd(item any, isInInitialList bool) {
	h.ResourceEventHandler.OnAdd(item, isInInitialList || h.source.isTakenOver(item))
}

// noteFirstLists must be called after each list, before its objects are delivered.
func (s *source) noteFirstLists() {
	revision := s.revision
	for slot := range slotCount {
		if s.listed.held().Has(uint8(slot)) {
			s.firstLists[slot].CompareAndSwap(nil, &revision)
		} else {
			s.firstLists[slot].Store(nil)
		}
	}
}

func (s *source) isTakenOver(item any) bool {
	o, hasMetadata := item.(metav1.Object)
	if !hasMetadata {
		return false
	}
	first := s.firstLists[s.key.slot(o)].Load()
	if first == nil {
		return false
	}
	order, err := resourceversion.CompareResourceVersion(o.GetResourceVersion(), *first)
	return err == nil && order <= 0
}

func (i *informer) SetWatchErrorHandler(handler cache.WatchErrorHandler) error {
	return i.SetWatchErrorHandlerWithContext(func(_ context.Context, r *cache.Reflector, err error) { handler(r, err) })
}

// SetWatchErrorHandlerWithContext gives the handler to the source too, since the reflector never sees a watch fail.
func (i *informer) SetWatchErrorHandlerWithContext(handler cache.WatchErrorHandlerWithContext) error {
	if err := i.SharedIndexInformer.SetWatchErrorHandlerWithContext(handler); err != nil {
		return err
	}
	s := i.source
	// A handler takes the kind's name from its reflector. The informer's own is private.
	named := cache.NewNamedReflector(s.progress.kind, &cache.ListWatch{}, s.blank, s.store, 0)
	s.onError = func(ctx context.Context, err error) { handler(ctx, named, err) }
	return nil
}
