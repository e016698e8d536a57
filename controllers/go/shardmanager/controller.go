// The two parts of a sharded controller: the source of opened slots, and the gate before its reconciler.

package shardmanager

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	toolscache "k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/source"

	"weir.dev/controllers/sharding"
)

var errNoOptions = errors.New("sharding: the manager's cache is not sharded; " +
	"create the manager with group.Options(options) before calling Gate or Opened")

// Gate returns a reconciler that calls inner only for objects in this member's open slots, and keeps a slot from moving
// while inner runs. It drops other requests, also those for an object that is gone: use a finalizer to clean up.
func (g *Group) Gate(primary client.Object, inner reconcile.Reconciler) reconcile.Reconciler {
	g.mu.Lock()
	defer g.mu.Unlock()
	k, mistake := g.primaryKind(primary)
	if mistake == nil {
		k.isGated = true
	}
	return reconcile.Func(func(ctx context.Context, request reconcile.Request) (reconcile.Result, error) {
		if mistake != nil {
			return reconcile.Result{}, reconcile.TerminalError(mistake)
		}
		for _, informer := range g.informers(k) {
			if done, ok := g.admit(informer.GetStore(), request); ok {
				defer done()
				return inner.Reconcile(ctx, request)
			}
		}
		return reconcile.Result{}, nil
	})
}

func (g *Group) admit(store toolscache.Store, request reconcile.Request) (done func(), ok bool) {
	item, found, _ := store.GetByKey(request.Namespace + "/" + request.Name)
	if !found {
		// Like the manager's cache, ignore the namespace of a request for a cluster-scoped object.
		item, _, _ = store.GetByKey(request.Name)
	}
	object, found := item.(metav1.Object)
	if !found {
		return nil, false
	}
	return g.member.Admit(object.GetUID())
}

// Opened returns a source for WatchesRawSource that enqueues the objects of a slot when the slot opens. The
// controller's predicates do not apply to it, so a reconciler that must ignore some objects has to check for itself.
func (g *Group) Opened(primary client.Object) source.Source {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := &opened{group: g, name: fmt.Sprintf("%T", primary), started: make(chan struct{})}
	s.kind, s.mistake = g.primaryKind(primary)
	g.sources = append(g.sources, s)
	return s
}

// primaryKind also keeps a mistake for Start to return. The caller holds the lock.
func (g *Group) primaryKind(object client.Object) (*kind, error) {
	if g.scheme == nil {
		g.mistake = errNoOptions
	} else if k := g.kindOf(object); k == nil || k.key != sharding.Primary {
		g.mistake = fmt.Errorf("sharding: Gate and Opened need a primary kind; pass shardmanager.Primary for %T to New", object)
	} else {
		return k, nil
	}
	return nil, g.mistake
}

func (g *Group) informers(k *kind) []toolscache.SharedIndexInformer {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.running(k)
}

// checkControllers returns the sources if every sharded controller has both of its parts.
func (g *Group) checkControllers() ([]*opened, error) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	if g.scheme == nil {
		return nil, errNoOptions
	} else if g.mistake != nil {
		return nil, g.mistake
	}
	for name, k := range g.kinds {
		hasSource := slices.ContainsFunc(g.sources, func(s *opened) bool { return s.kind == k })
		if k.isGated && !hasSource {
			return nil, fmt.Errorf("sharding: nothing enqueues a %s when its slot opens; add WatchesRawSource(group.Opened(...)) to its controller", name)
		} else if hasSource && !k.isGated {
			return nil, fmt.Errorf("sharding: two replicas could reconcile one %s; wrap its reconciler in group.Gate", name)
		}
	}
	if len(g.sources) == 0 {
		return nil, errors.New("sharding: no controller is sharded; give one group.Opened and group.Gate before the manager starts")
	}
	return slices.Clone(g.sources), nil
}

type opened struct {
	group   *Group
	name    string
	kind    *kind
	mistake error
	started chan struct{}
	once    sync.Once
}

func (s *opened) String() string { return "opened slots of " + s.name }

func (s *opened) Start(_ context.Context, queue workqueue.TypedRateLimitingInterface[reconcile.Request]) error {
	if s.mistake != nil {
		return s.mistake
	}
	s.group.member.OnOpen(func(slots sharding.Slots) {
		for _, informer := range s.group.informers(s.kind) {
			for _, item := range informer.GetStore().List() {
				if o, ok := item.(metav1.Object); ok && slots.Has(sharding.SlotOf(o.GetUID())) {
					queue.Add(reconcile.Request{NamespacedName: types.NamespacedName{Namespace: o.GetNamespace(), Name: o.GetName()}})
				}
			}
		}
	})
	s.once.Do(func() { close(s.started) })
	return nil
}

// WaitForSync is called by the controller before it starts its workers.
func (s *opened) WaitForSync(ctx context.Context) error {
	if !s.group.await(ctx, s.group.started) {
		return errors.New("sharding: the group is not running, so no slot would open; call mgr.Add(group)")
	}
	return nil
}
