// The two parts of a sharded controller: the source of opened slots, and the gate before its reconciler.

package shardmanager

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	toolscache "k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/source"

	"weir.dev/controllers/internal/whole"
	"weir.dev/controllers/sharding"
)

var errNoOptions = errors.New("sharding: the manager's cache is not sharded; " +
	"create the manager with group.Options(options) before calling Complete, Gate or Opened")

type queue = workqueue.TypedRateLimitingInterface[reconcile.Request]

// admission is in the context of a gated reconcile.
type admission struct {
	kind   *kind
	object metav1.Object
	isOver atomic.Bool
}

type admissionKey struct{}

// admissionOf returns nil outside a gated reconcile, and in a goroutine that has outlived it.
func admissionOf(ctx context.Context) *admission {
	if a, found := ctx.Value(admissionKey{}).(*admission); found && !a.isOver.Load() {
		return a
	}
	return nil
}

// Gate returns a reconciler that calls inner only for objects in this member's open slots, and keeps a slot from moving
// while inner runs. For a name without an object, the member that has owned the object calls inner, or else the owner of the
// name's own slot, once the server has confirmed that the object is missing. Other requests wait until their slot opens in this
// member. The context of inner is cancelled when the member begins to leave, or cannot renew.
//
// Each controller needs a Gate and an [Group.Opened]. [Group.Complete] adds both.
func (g *Group) Gate(primary client.Object, inner reconcile.Reconciler) reconcile.Reconciler {
	g.mu.Lock()
	defer g.mu.Unlock()
	k, mistake := g.primaryKind(primary)
	if mistake != nil {
		return reconcile.Func(func(context.Context, reconcile.Request) (reconcile.Result, error) {
			return reconcile.Result{}, reconcile.TerminalError(mistake)
		})
	}
	k.gates++
	return g.gate(k, inner)
}

func (g *Group) gate(k *kind, inner reconcile.Reconciler) reconcile.Reconciler {
	return &gate{
		group: g, kind: k, inner: inner,
		requested: newExpiring[client.ObjectKey, struct{}](k.clock),
		deleted:   newExpiring[types.UID, struct{}](k.clock),
	}
}

type gate struct {
	group   *Group
	kind    *kind
	inner   reconcile.Reconciler
	waiting waitingRequests
	// requested has the keys of the requests within maxLag, and deleted the uids of the objects that were deleted in that time.
	requested *expiring[client.ObjectKey, struct{}]
	deleted   *expiring[types.UID, struct{}]
}

func (g *gate) Reconcile(ctx context.Context, request reconcile.Request) (reconcile.Result, error) {
	if strings.HasPrefix(request.Name, probePrefix) {
		g.answerProbe(request)
		return reconcile.Result{}, nil
	} else if g.group.stopping.Err() != nil {
		return reconcile.Result{}, nil
	}
	// These come first, or a slot that opens or a deletion that is seen just after the refusal would not find the request.
	g.waiting.add(request)
	g.requested.set(g.group.cache.scoped(g.kind, request.NamespacedName), struct{}{}, maxLag)
	cached := g.group.cached(g.kind, request.NamespacedName)
	for _, object := range cached {
		if ctx, done, ok := g.group.admit(ctx, g.kind, object); ok {
			defer done()
			if isReplaced, err := g.wakeIfReplaced(ctx, object, cached); err != nil {
				return reconcile.Result{}, err
			} else if !isReplaced {
				return g.call(ctx, request)
			}
		}
	}
	if deleted := g.kind.tombstone(request.NamespacedName); deleted != nil {
		if ctx, done, ok := g.group.admit(ctx, g.kind, deleted); ok {
			defer done()
			return g.reconcileDeleted(ctx, request, deleted)
		}
	}
	if len(cached) == 0 {
		if ctx, done, ok := g.group.admit(ctx, g.kind, g.standIn(request)); ok {
			defer done()
			return g.reconcileUnknown(ctx, request)
		}
	}
	return reconcile.Result{}, nil
}

func (g *gate) call(ctx context.Context, request reconcile.Request) (reconcile.Result, error) {
	g.waiting.remove(request)
	return g.inner.Reconcile(ctx, request)
}

// admit returns the context for a reconcile of the object, if its slot is open.
func (g *Group) admit(ctx context.Context, k *kind, object metav1.Object) (_ context.Context, done func(), ok bool) {
	ctx, release, ok := g.member.AdmitContext(ctx, object.GetUID())
	if !ok {
		return nil, nil, false
	}
	admitted := &admission{kind: k, object: object}
	// The manager may stop the controller only after the group, which waits for this reconcile.
	ctx, cancel := context.WithCancel(context.WithValue(ctx, admissionKey{}, admitted))
	forget := context.AfterFunc(g.stopping, cancel)
	return ctx, func() {
		forget()
		cancel()
		admitted.isOver.Store(true)
		release()
	}, true
}

// keysOf returns the keys that a request may mean. Like the manager's cache, the gate ignores the namespace of a request for a
// cluster-scoped object.
func keysOf(key client.ObjectKey) [2]client.ObjectKey {
	return [2]client.ObjectKey{key, {Name: key.Name}}
}

// cached returns the object from each informer of this member's part that has it.
func (g *Group) cached(k *kind, key client.ObjectKey) []metav1.Object {
	return g.stored(k, key, whole.Informer.IsInPart)
}

func anyPart(whole.Informer, any) bool { return true }

// stored returns the object from each informer that has it, if it is wanted there.
func (g *Group) stored(k *kind, key client.ObjectKey, isWanted func(whole.Informer, any) bool) (objects []metav1.Object) {
	for _, informer := range g.informers(k) {
		for _, key := range keysOf(key) {
			item, _, _ := informer.GetStore().GetByKey(toolscache.NamespacedNameAsObjectName(key).String())
			if object, found := item.(metav1.Object); found && isWanted(informer.whole, item) {
				objects = append(objects, object)
				break
			}
		}
	}
	return objects
}

func (g *gate) answerProbe(request reconcile.Request) {
	for _, s := range g.group.allSources() {
		if s.kind == g.kind && s.probe == request {
			s.gate.Store(g)
			s.markWorking()
		}
	}
}

func (g *Group) allSources() []*opened {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return slices.Clone(g.sources)
}

// Opened returns a source for WatchesRawSource that enqueues the objects of a slot when the slot opens. They pass
// through the controller's own watches and predicates, as the create events of its first list do.
//
// At start it also enqueues one request that names no object. [Group.Gate] takes it as proof that the workers run.
func (g *Group) Opened(primary client.Object) source.Source {
	s := g.newSource(primary)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.sources = append(g.sources, s)
	return s
}

// newSource returns a source that the group does not wait for yet.
func (g *Group) newSource(primary client.Object) *opened {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := &opened{group: g, primary: primary, name: fmt.Sprintf("%T", primary), started: make(chan struct{}), answered: make(chan struct{})}
	s.probe.Name = fmt.Sprintf("%s%p", probePrefix, s)
	s.kind, s.mistake = g.primaryKind(primary)
	return s
}

// primaryKind also keeps a mistake for Start to return. The caller holds the lock.
func (g *Group) primaryKind(object client.Object) (*kind, error) {
	if g.scheme == nil {
		g.mistake = errNoOptions
	} else if k := g.kindOf(object); k == nil || k.key != sharding.Primary {
		g.mistake = fmt.Errorf("sharding: Complete, Gate and Opened need a primary kind; pass shardmanager.Primary for %T to New", object)
	} else {
		return k, nil
	}
	return nil, g.mistake
}

func (g *Group) informers(k *kind) []*partInformer {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.running(k)
}

// probePrefix begins the name of a request that shows that a controller's workers run. No object's name has a slash.
const probePrefix = "weir.dev/probe-"

// opened is the source, and stands for its controller.
type opened struct {
	group   *Group
	primary client.Object
	name    string
	kind    *kind
	mistake error

	probe      reconcile.Request
	answered   chan struct{}
	answerOnce sync.Once
	// gate has answered the probe. It stays nil if a reconciler around it drops requests that name no object.
	gate atomic.Pointer[gate]

	isUsed atomic.Bool
	// started is closed when the controller's context and queue are set.
	started chan struct{}
	ctx     context.Context
	queue   queue

	handlersMu sync.RWMutex
	handlers   []controllerHandler
	// owns counts the builder's calls of Owns that follow only the controlling owner, and that have no handler yet. It is
	// nil for a controller that Complete has not built.
	owns map[form]int
}

func (s *opened) markWorking() { s.answerOnce.Do(func() { close(s.answered) }) }

func (s *opened) String() string { return "opened slots of " + s.name }

func (s *opened) Start(ctx context.Context, queue workqueue.TypedRateLimitingInterface[reconcile.Request]) error {
	if s.mistake != nil {
		return s.mistake
	} else if s.isUsed.Swap(true) {
		return s.group.Opened(s.primary).Start(ctx, queue)
	} else if !reflect.ValueOf(queue).Comparable() {
		return fmt.Errorf("sharding: cannot tell the queue %T from others; return a pointer from NewQueue", queue)
	}
	s.ctx = ctx
	s.queue = queue
	s.group.member.OnOpen(func(slots sharding.Slots) {
		go func() {
			if err := s.takeOver(ctx, slots); err != nil && ctx.Err() == nil {
				s.group.fail(err)
			}
		}()
	})
	s.group.member.OnWake(func(w sharding.Wake) { go s.wake(w) })
	context.AfterFunc(ctx, func() {
		s.group.fail(fmt.Errorf("sharding: the controller of %s has stopped; keep it running for as long as the manager", s.name))
	})
	s.enqueue(s.probe, 0)
	s.markStarted()
	return nil
}

func (s *opened) enqueue(request reconcile.Request, priority int) {
	if queue, hasPriorities := s.queue.(priorityqueue.PriorityQueue[reconcile.Request]); hasPriorities {
		queue.AddWithOpts(priorityqueue.AddOpts{Priority: &priority}, request)
	} else {
		s.queue.Add(request)
	}
}

// WaitForSync is called by the controller before it starts its workers.
func (s *opened) WaitForSync(ctx context.Context) error {
	if !s.group.await(ctx, s.group.started) {
		return errors.New("sharding: the group is not running, so no slot would open; call mgr.Add(group)")
	}
	return nil
}
