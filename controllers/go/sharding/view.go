// Shows each handler the member's part of an informer that has been widened to all objects.
//
// The store of such an informer does not change when a slot moves, and an informer has no event for an unchanged object. So a
// view makes up the additions and deletions of a move. It takes them from the objects that it has been given, since the store
// may be ahead of the handler.

package sharding

import (
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/cache"

	"weir.dev/controllers/internal/moved"
	"weir.dev/controllers/internal/whole"
)

func (i *informer) Widen() bool {
	isFirst := !i.source.isWidened.Swap(true)
	i.source.widen()
	return isFirst
}

func (i *informer) Widened() <-chan struct{} { return i.source.widened.Done() }

func (i *informer) IsInPart(item any) bool { return i.source.isInPart(item) }

func (s *source) isInPart(item any) bool {
	part := s.part.Load()
	o, hasMetadata := item.(metav1.Object)
	return part == nil || !hasMetadata || part.Has(s.key.slot(o))
}

// movePart must be called after each list, before its objects are delivered. It does not wait for the handlers, one of which may
// wait for this list.
func (s *source) movePart() {
	if s.listed.isWhole {
		s.part.Store(new(s.listed.slots))
		s.views.Range(func(_, v any) bool {
			go v.(*view).followPart()
			return true
		})
	}
}

// view stands between an informer and one handler. It passes all events on until the informer is widened.
type view struct {
	next   cache.ResourceEventHandler
	source *source
	// wants is true for the objects outside the part whose events the handler gets too.
	wants func(item any) bool

	mu      sync.Mutex // is held during each call of the handler
	objects map[cache.ObjectName]viewed
}

// viewed is the last state of an object that a view was given.
type viewed struct {
	item     any
	isInPart bool
}

func (s *source) newView(handler cache.ResourceEventHandler) *view {
	v := &view{next: takeOverHandler{handler, s}, source: s, wants: func(any) bool { return false }, objects: map[cache.ObjectName]viewed{}}
	if wider, isWider := handler.(whole.Handler); isWider {
		v.wants = wider.Wants
	}
	return v
}

// nameOf cannot fail for an item that has a key in the store.
func nameOf(item any) cache.ObjectName {
	name, _ := cache.DeletionHandlingObjectToName(item)
	return name
}

func (v *view) OnAdd(item any, isInInitialList bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	isInPart := v.source.isInPart(item)
	v.objects[nameOf(item)] = viewed{item, isInPart}
	if isInPart || v.wants(item) {
		v.next.OnAdd(item, isInInitialList)
	}
}

func (v *view) OnUpdate(old, item any) {
	v.mu.Lock()
	defer v.mu.Unlock()
	name := nameOf(item)
	wasInPart := v.objects[name].isInPart
	isInPart := v.source.isInPart(item)
	v.objects[name] = viewed{item, isInPart}
	wasShown := wasInPart || v.wants(old)
	isShown := isInPart || v.wants(item)
	switch {
	case isShown && wasShown, wasShown && !wasInPart:
		v.next.OnUpdate(old, item)
	case isShown:
		v.next.OnAdd(item, false)
	case wasShown && v.source.isInPart(old):
		// The child has got another owner, which looks as it does from a server that filters by slot.
		v.next.OnDelete(old)
	case wasShown:
		v.next.OnDelete(markedCopy(old))
	}
}

func (v *view) OnDelete(item any) {
	v.mu.Lock()
	defer v.mu.Unlock()
	name := nameOf(item)
	last := v.objects[name]
	delete(v.objects, name)
	// The slot may have come, and even opened, before followPart has run.
	if last.isInPart || v.source.isInPart(last.item) || v.wants(last.item) {
		v.next.OnDelete(item)
	}
}

// followPart adds the objects of the slots that have come, and deletes those of the slots that have gone.
func (v *view) followPart() {
	v.mu.Lock()
	defer v.mu.Unlock()
	for name, last := range v.objects {
		isInPart := v.source.isInPart(last.item)
		v.objects[name] = viewed{last.item, isInPart}
		switch {
		case isInPart == last.isInPart || v.wants(last.item):
		case isInPart:
			v.next.OnAdd(last.item, true)
		default:
			v.next.OnDelete(markedCopy(last.item))
		}
	}
}

func markedCopy(item any) any {
	if o, canCopy := item.(runtime.Object); canCopy {
		item = o.DeepCopyObject()
		moved.Mark(item)
	}
	return item
}
