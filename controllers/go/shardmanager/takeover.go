// Enqueues the objects of opened slots as a restart would: through the create events of the controller's own watches.
//
// The controller's predicates thus apply. The library makes a copy of each handler, and gives the copy the
// objects of the handler's informer as create events. It goes from handler to handler until every object of
// the opened slots is enqueued, and drops the requests for objects in other slots. The handler of the
// builder's For goes first, and usually enqueues every object.
//
// The library enqueues the objects itself, without predicates, if the controller has no watch of the kind. Its events then come
// from sources that the program implements, whose filters the library cannot see.
//
// Last come the requests that have waited in the controller's gate.

package shardmanager

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"weir.dev/controllers/internal/whole"
	"weir.dev/controllers/sharding"
)

func (s *opened) takeOver(ctx context.Context, slots sharding.Slots) error {
	// The workers start when the controller has all its handlers.
	if err := s.awaitWorkers(ctx); err != nil || ctx.Err() != nil {
		return err
	}
	if err := s.enqueueObjects(ctx, slots); err != nil {
		return err
	}
	s.enqueueWaiting(slots)
	return nil
}

// enqueueWaiting puts names without a cached object last. Most belong to other members, which takes a request to find out.
func (s *opened) enqueueWaiting(slots sharding.Slots) {
	gate := s.gate.Load()
	if gate == nil {
		return
	}
	isOpened := func(o metav1.Object) bool { return slots.Has(sharding.SlotOf(o.GetUID())) }
	for _, request := range gate.waiting.all() {
		if cached := s.group.cached(s.kind, request.NamespacedName); slices.ContainsFunc(cached, isOpened) {
			s.enqueue(request, handler.LowPriority)
		} else if len(cached) == 0 && isOpened(gate.standIn(request)) {
			s.enqueue(request, handler.LowPriority-1)
		}
	}
}

// enqueueObjects repeats the first list of one watch after the other, until every object is enqueued. For usually suffices.
func (s *opened) enqueueObjects(ctx context.Context, slots sharding.Slots) error {
	pending := map[client.ObjectKey]bool{}
	for _, o := range s.group.objects(s.kind) {
		if slots.Has(sharding.SlotOf(o.GetUID())) {
			pending[client.ObjectKey{Namespace: o.GetNamespace(), Name: o.GetName()}] = true
		}
	}
	handlers := s.allHandlers()
	priorities, hasPriorities := s.queue.(priorityqueue.PriorityQueue[reconcile.Request])
	if !hasPriorities || !slices.ContainsFunc(handlers, func(h controllerHandler) bool { return h.kind == s.kind }) {
		// The controller has sources of its own, whose filters the library cannot see.
		for key := range pending {
			s.enqueue(reconcile.Request{NamespacedName: key}, handler.LowPriority)
		}
		return nil
	}
	for _, key := range s.group.missingOwners(s.kind, slots) {
		pending[key] = true
	}
	filter := &takeOverQueue{PriorityQueue: priorities, pending: pending}
	slices.SortStableFunc(handlers, func(a, b controllerHandler) int { return s.rank(a) - s.rank(b) })
	for _, h := range handlers {
		if err := s.repeatList(ctx, h, slots, filter); err != nil {
			return fmt.Errorf("sharding: cannot enqueue the %s of a slot: %w", s.name, err)
		}
	}
	return nil
}

// objects returns the cached objects of a kind, which include this member's part.
func (g *Group) objects(k *kind) (objects []metav1.Object) {
	for _, informer := range g.informers(k) {
		for _, item := range informer.GetStore().List() {
			if o, hasMetadata := item.(metav1.Object); hasMetadata {
				objects = append(objects, o)
			}
		}
	}
	return objects
}

func (s *opened) isFor(h controllerHandler) bool { return h.kind == s.kind && h.enqueuesObject() }

// rank puts the cheap watches first: For, and then the other sharded kinds.
func (s *opened) rank(h controllerHandler) int {
	switch {
	case s.isFor(h):
		return 0
	case h.kind != nil:
		return 1
	}
	return 2
}

// repeatList gives a copy of the handler the objects of its informer.
func (s *opened) repeatList(ctx context.Context, h controllerHandler, slots sharding.Slots, filter *takeOverQueue) error {
	events, err := h.feeding(filter)
	if err != nil {
		return err
	}
	isFor := s.isFor(h)
	add := func(item any) {
		o, hasMetadata := item.(metav1.Object)
		if isElsewhere := isFor && hasMetadata && !slots.Has(sharding.SlotOf(o.GetUID())); !isElsewhere && !filter.isDone() {
			events.OnAdd(item, true)
		}
	}
	if filter.isDone() {
		return nil
	}
	return eachObject(ctx, h.informer.Informer, func(item any) bool { return s.needsBeyondPart(h, item) }, add)
}

// eachObject visits the part of a sharded kind, and the wanted objects beyond it. It uses a handler, because an informer over
// several namespaces has no store.
func eachObject(ctx context.Context, informer cache.Informer, wants func(any) bool, visit func(any)) error {
	events := toolscache.ResourceEventHandlerDetailedFuncs{AddFunc: func(item any, isInInitialList bool) {
		if isInInitialList {
			visit(item)
		}
	}}
	added, err := informer.AddEventHandler(whole.Handler{ResourceEventHandler: events, Wants: wants})
	if informer.IsStopped() {
		// The program has removed the informer, and with it the watch.
		return nil
	} else if err != nil {
		return err
	}
	select {
	case <-added.HasSyncedChecker().Done():
	case <-ctx.Done():
	}
	return informer.RemoveEventHandler(added)
}

// serialHandler keeps an informer's promise to call a handler for one event at a time, although take-overs call it too.
type serialHandler struct {
	next toolscache.ResourceEventHandler
	mu   *sync.Mutex
}

func (h serialHandler) OnAdd(item any, isInInitialList bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.next.OnAdd(item, isInInitialList)
}

func (h serialHandler) OnUpdate(old, item any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.next.OnUpdate(old, item)
}

func (h serialHandler) OnDelete(item any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.next.OnDelete(item)
}

// takeOverQueue passes on only the requests for objects that still wait, so that the slots that stay are not reconciled again.
type takeOverQueue struct {
	priorityqueue.PriorityQueue[reconcile.Request]
	mu      sync.Mutex
	pending map[client.ObjectKey]bool
}

func (q *takeOverQueue) isDone() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.pending) == 0
}

func (q *takeOverQueue) AddWithOpts(options priorityqueue.AddOpts, requests ...reconcile.Request) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, request := range requests {
		for _, key := range keysOf(request.NamespacedName) {
			if q.pending[key] {
				q.PriorityQueue.AddWithOpts(options, request)
			}
			// Another watch may ask for the object without a delay.
			if options.After == 0 {
				delete(q.pending, key)
			}
		}
	}
}

func (q *takeOverQueue) Add(request reconcile.Request) {
	q.AddWithOpts(priorityqueue.AddOpts{}, request)
}

func (q *takeOverQueue) AddAfter(request reconcile.Request, delay time.Duration) {
	q.AddWithOpts(priorityqueue.AddOpts{After: delay}, request)
}

func (q *takeOverQueue) AddRateLimited(request reconcile.Request) {
	q.AddWithOpts(priorityqueue.AddOpts{RateLimited: true}, request)
}
