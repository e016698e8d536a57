// Shows each handler the member's part of an informer that has been widened to all objects.
//
// The store of such an informer does not change when a slot moves, and an informer has no event for an unchanged object. So a
// view makes up the additions and deletions of a move. It takes them from the objects that it has been given, since the store
// may be ahead of the handler.

package sharding

import (
	"context"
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

func (i *informer) IsWhole() bool { return i.source.widened.Err() != nil }

func (i *informer) AwaitWhole(ctx context.Context) {
	select {
	case <-i.source.widened.Done():
	case <-i.source.stopping.Done():
	case <-ctx.Done():
	}
}

func (i *informer) CheckRights(ctx context.Context) error { return i.source.member.checkRights(ctx) }

func (i *informer) IsInPart(item any) bool { return i.source.key.isIn(*i.source.part.Load(), item) }

// isIn is also true for an item of which a transform has removed the metadata.
func (k Key) isIn(slots Slots, item any) bool {
	o, hasMetadata := item.(metav1.Object)
	return !hasMetadata || slots.Has(k.slot(o))
}

// movePart needs no server, so a member that is cut off tells its handlers too. It does not wait for the handlers, one of which
// may wait for the next list.
func (s *source) movePart(t target) {
	if t.isWhole && *s.part.Swap(&t.slots) != t.slots {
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
	isInPart := v.source.key.isIn(*v.source.part.Load(), item)
	v.objects[nameOf(item)] = viewed{item, isInPart}
	if isInPart || v.wants(item) {
		v.next.OnAdd(item, isInInitialList)
	}
}

func (v *view) OnUpdate(old, item any) {
	v.mu.Lock()
	defer v.mu.Unlock()
	name := nameOf(item)
	part := *v.source.part.Load()
	wasInPart := v.follow(name, part).isInPart
	isInPart := v.source.key.isIn(part, item)
	v.objects[name] = viewed{item, isInPart}
	wasShown := wasInPart || v.wants(old)
	isShown := isInPart || v.wants(item)
	switch {
	case wasInPart && !isShown:
		// The child has got another owner, which looks as it does from a server that filters by slot.
		v.next.OnDelete(old)
	case wasShown:
		v.next.OnUpdate(old, item)
	case isShown:
		v.next.OnAdd(item, false)
	}
}

func (v *view) OnDelete(item any) {
	v.mu.Lock()
	defer v.mu.Unlock()
	name := nameOf(item)
	last := v.follow(name, *v.source.part.Load())
	delete(v.objects, name)
	if last.isInPart || v.wants(last.item) {
		v.next.OnDelete(item)
	}
}

func (v *view) followPart() {
	v.mu.Lock()
	defer v.mu.Unlock()
	part := *v.source.part.Load()
	for name := range v.objects {
		v.follow(name, part)
	}
}

// follow adds an object whose slot has come, or deletes one whose slot has gone. Each event of the object begins with it, since
// followPart may not have run yet.
func (v *view) follow(name cache.ObjectName, part Slots) viewed {
	last, isKnown := v.objects[name]
	if !isKnown || v.source.key.isIn(part, last.item) == last.isInPart {
		return last
	}
	last.isInPart = !last.isInPart
	v.objects[name] = last
	switch {
	case v.wants(last.item):
	case last.isInPart:
		v.next.OnAdd(last.item, true)
	default:
		v.next.OnDelete(markedCopy(last.item))
	}
	return last
}

func markedCopy(item any) any {
	if o, canCopy := item.(runtime.Object); canCopy {
		item = o.DeepCopyObject()
		moved.Mark(item)
	}
	return item
}
