// Keeps a handler from taking an object that has only left this member's part for deleted.
//
// An object leaves the part when its slot moves, which the informer knows. A child also leaves it when it gets another owner
// or none. A server that filters by slot reports that like a deletion, so the library asks for the child, unless the
// replica holds the kind whole.

package shardmanager

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/wait"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"weir.dev/controllers/internal/moved"
	"weir.dev/controllers/sharding"
)

const (
	// maxChecks bounds the deletions that are checked at once, with their retries: 200 a second at a round trip of 80 ms.
	// Further ones wait.
	maxChecks    = 16
	checkTimeout = 30 * time.Second
)

// withoutMoves drops the delete events of a slot that has moved.
type withoutMoves struct {
	toolscache.ResourceEventHandler
}

func (h withoutMoves) OnDelete(item any) {
	if !sharding.Moved(item) {
		h.ResourceEventHandler.OnDelete(item)
	}
}

// forController reports a child with another owner as the update that it is. It asks only if code of the program sees the
// event: to a plain Owns, a deletion and that update both mean a request for the old owner.
func (s *opened) forController(h controllerHandler, events toolscache.ResourceEventHandler) toolscache.ResourceEventHandler {
	if h.kind.key != sharding.Owned {
		return withoutMoves{events}
	}
	return withoutMoves{&deletionChecker{
		next: events, informer: h.informer, held: map[client.ObjectKey][]func(){},
		isNeeded:      func() bool { return h.hasPredicates() || !s.isPlainOwns(h) },
		onOwnerChange: func(last, current client.Object) { events.OnUpdate(last, current) },
	}}
}

// forProgram is for a handler that the program adds to the informer. It follows the store, which the child has left.
func (i routedInformer) forProgram(events toolscache.ResourceEventHandler) toolscache.ResourceEventHandler {
	if i.kind == nil || i.kind.key != sharding.Owned {
		return events
	}
	events = serialHandler{events, &sync.Mutex{}}
	return &deletionChecker{
		next: events, informer: i, held: map[client.ObjectKey][]func(){},
		isNeeded: func() bool { return true },
		onOwnerChange: func(last, _ client.Object) {
			marked := last.DeepCopyObject()
			moved.Mark(marked)
			events.OnDelete(marked)
		},
	}
}

// deletionChecker holds the deletion of a child back until the server has confirmed it. Later events of the same name wait
// behind it, and all others pass.
type deletionChecker struct {
	next          toolscache.ResourceEventHandler
	isNeeded      func() bool
	onOwnerChange func(last, current client.Object)
	informer      routedInformer

	mu sync.Mutex
	// held has an entry for each name whose events a goroutine delivers.
	held map[client.ObjectKey][]func()
}

func (h *deletionChecker) OnAdd(item any, isInInitialList bool) {
	h.inOrder(item, func() { h.next.OnAdd(item, isInInitialList) })
}

func (h *deletionChecker) OnUpdate(old, item any) {
	h.inOrder(item, func() { h.next.OnUpdate(old, item) })
}

func (h *deletionChecker) OnDelete(item any) {
	last := objectOf(item)
	if last == nil || sharding.Moved(item) || !h.isNeeded() {
		h.inOrder(item, func() { h.next.OnDelete(item) })
		return
	}
	key := client.ObjectKeyFromObject(last)
	deliver := func(current client.Object) {
		if current != nil && current.GetUID() == last.GetUID() {
			h.onOwnerChange(last, current)
		} else {
			h.next.OnDelete(item)
		}
	}
	if i := h.informer; i.cache.group.isWhole(i.kind, i.form) {
		h.inOrder(item, func() { deliver(i.cache.group.fromWhole(i.kind, i.form, key)) })
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, isHeld := h.held[key]; !isHeld {
		go h.deliverHeld(key)
	}
	h.held[key] = append(h.held[key], func() {
		if current, isKnown := h.informer.awaitLookUp(key); isKnown {
			deliver(current)
		}
	})
}

func (h *deletionChecker) inOrder(item any, deliver func()) {
	if o := objectOf(item); o == nil || !h.holdBehind(client.ObjectKeyFromObject(o), deliver) {
		deliver()
	}
}

// holdBehind returns false if no event of the name is held.
func (h *deletionChecker) holdBehind(key client.ObjectKey, deliver func()) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	waiting, isHeld := h.held[key]
	if isHeld {
		h.held[key] = append(waiting, deliver)
	}
	return isHeld
}

func (h *deletionChecker) deliverHeld(key client.ObjectKey) {
	for deliver := h.takeHeld(key); deliver != nil; deliver = h.takeHeld(key) {
		deliver()
	}
}

// takeHeld returns nil, and lets the name's events pass again, if none is left.
func (h *deletionChecker) takeHeld(key client.ObjectKey) func() {
	h.mu.Lock()
	defer h.mu.Unlock()
	waiting := h.held[key]
	if len(waiting) == 0 {
		delete(h.held, key)
		return nil
	}
	h.held[key] = waiting[1:]
	return waiting[0]
}

// awaitLookUp retries until the server has answered or the member leaves. It returns no object after a NotFound.
func (i routedInformer) awaitLookUp(key client.ObjectKey) (current client.Object, isKnown bool) {
	g := i.cache.group
	i.cache.checks <- struct{}{}
	defer func() { <-i.cache.checks }()
	delay := wait.Backoff{Duration: 250 * time.Millisecond, Factor: 2, Jitter: 1, Steps: math.MaxInt, Cap: 4 * time.Second}.DelayFunc()
	var firstDenial time.Time
	err := delay.Until(g.stopping, true, true, func(ctx context.Context) (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, checkTimeout)
		defer cancel()
		var err error
		if current, err = i.cache.lookUp(ctx, i.kind, i.form, key); client.IgnoreNotFound(err) == nil {
			return true, nil
		}
		if !apierrors.IsForbidden(err) {
			firstDenial = time.Time{}
		} else if firstDenial.IsZero() {
			firstDenial = time.Now()
		}
		if !firstDenial.IsZero() && time.Since(firstDenial) >= g.denialLimit {
			g.fail(fmt.Errorf("sharding: cannot tell whether a child was deleted: %w", err))
		} else if g.stopping.Err() == nil {
			g.logger.Info("cannot tell whether a child was deleted; retrying", "kind", i.form.gvk.Kind, "child", key.String(), "err", err)
		}
		return false, nil
	})
	return current, err == nil
}

// objectOf returns the object of an event, or nil if a transform has made something else of it.
func objectOf(item any) client.Object {
	if unknown, isUnknown := item.(toolscache.DeletedFinalStateUnknown); isUnknown {
		item = unknown.Obj
	}
	o, _ := item.(client.Object)
	return o
}
