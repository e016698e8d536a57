// Package shardmanager shards the controllers of a controller-runtime manager among its replicas. Package
// weir.dev/controllers/sharding states the promises.
//
// A program declares its sharded kinds in [New], passes [Group.Options] to the manager, and builds each sharded
// controller with [Group.Complete]. If it leaves a step out, it fails at start with an error that names the step. All other
// controllers of the manager, and reads through its client, still see every object. The handlers that the program adds to an
// informer itself see this member's part. To them a slot that moves shows as additions or deletions, which
// [sharding.Moved] tells from real ones. The predicates and handlers of a controller get no such deletions.
package shardmanager

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"
	toolscache "k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/apiutil"
	"sigs.k8s.io/controller-runtime/pkg/log"
	"sigs.k8s.io/controller-runtime/pkg/manager"

	"weir.dev/controllers/internal/election"
	"weir.dev/controllers/internal/whole"
	"weir.dev/controllers/sharding"
)

// Group is a manager's membership in a group of replicas.
type Group struct {
	options  sharding.Options
	declared []declaration
	member   *sharding.Member
	// startLimit bounds the wait of the group and its controllers for each other. The manager starts them together.
	startLimit time.Duration
	started    chan struct{}
	isAdded    atomic.Bool // by the program
	hasRun     atomic.Bool
	// stopping ends when the member begins to leave.
	stopping context.Context
	stop     context.CancelFunc
	// failed ends, with the cause, when the group or a sharded controller can no longer work.
	failed context.Context
	fail   context.CancelCauseFunc
	// needed has the schema.GroupKind of each undeclared kind that a sharded controller watches or reads.
	needed sync.Map
	// denialLimit is how long such a kind may be forbidden. An apiserver that is starting refuses requests briefly.
	denialLimit  time.Duration
	logger       klog.Logger
	electsLeader bool
	// hasSourcesEverywhere is set by [SourcesInEveryReplica].
	hasSourcesEverywhere bool
	// election is set with the cache. The manager may not use it.
	election  *election.Lock
	readyOnce sync.Once

	// bindMu makes sure that a handler and a source of one controller meet, whichever starts first.
	bindMu  sync.Mutex
	unbound []unboundHandler

	mu      sync.RWMutex
	scheme  *runtime.Scheme
	cache   *shardedCache
	kinds   map[schema.GroupKind]*kind
	sources []*opened
	mistake error
}

type declaration struct {
	object          client.Object
	key             sharding.Key
	hasOnlyChildren bool
}

// kind is a declared kind. It has an informer for each namespace and form (typed, unstructured, metadata) in use.
type kind struct {
	key       sharding.Key
	gvk       schema.GroupVersionKind
	informers []*partInformer
	gates     int
	// hasOnlyChildren is set by [OnlyChildren].
	hasOnlyChildren bool
	// isReferenced is set when a sharded controller watches the kind other than by For or Owns.
	isReferenced atomic.Bool
	clock        clock.Clock
	tombstones   *tombstones
	elsewhere    *elsewhere
}

// Option configures [New].
type Option func(*Group)

// Primary declares a kind that a sharded controller reconciles. The cache holds the objects of this member's slots.
func Primary(object client.Object) Option {
	return func(g *Group) { g.declared = append(g.declared, declaration{object: object, key: sharding.Primary}) }
}

// Owned declares a kind whose objects are cached with their controlling owner. Leave a kind undeclared, and so cached
// whole, if the controller needs its orphans or reaches it as a grandchild.
//
// Once a reconcile lists the kind, the replica caches it whole. [OnlyChildren] avoids that.
func Owned(object client.Object) Option {
	return func(g *Group) { g.declared = append(g.declared, declaration{object: object, key: sharding.Owned}) }
}

// OnlyChildren is [Owned] for a kind of which a reconcile needs only the objects that the reconciled object controls. Its
// List then returns this member's part, which has all of those and lacks most others.
//
// A controller that is built without [Group.Complete] needs it too, or its Owns caches the kind whole: the library cannot
// see whether that watch matches every owner.
func OnlyChildren(object client.Object) Option {
	return func(g *Group) {
		g.declared = append(g.declared, declaration{object: object, key: sharding.Owned, hasOnlyChildren: true})
	}
}

// Namespace sets [sharding.Options.Namespace].
func Namespace(namespace string) Option { return func(g *Group) { g.options.Namespace = namespace } }

// TimeScale sets [sharding.Options.TimeScale], which is for tests only.
func TimeScale(scale float64) Option { return func(g *Group) { g.options.TimeScale = scale } }

// New prepares a member of the group whose Lease has this name. It fails without the rights to that Lease.
func New(config *rest.Config, name string, options ...Option) (*Group, error) {
	g := &Group{options: sharding.Options{Group: name}, startLimit: 10 * time.Second, started: make(chan struct{})}
	g.denialLimit = 20 * time.Second
	g.logger = log.Log.WithName("sharding")
	g.stopping, g.stop = context.WithCancel(context.Background())
	g.failed, g.fail = context.WithCancelCause(context.Background())
	for _, option := range options {
		option(g)
	}
	if !slices.ContainsFunc(g.declared, func(d declaration) bool { return d.key == sharding.Primary }) {
		return nil, errors.New("sharding: no kind is primary; pass shardmanager.Primary(&Kind{}) to New")
	}
	for _, d := range g.declared {
		if slices.ContainsFunc(g.declared, d.contradicts) {
			return nil, declaredBothWays(fmt.Sprintf("%T", d.object))
		}
	}
	var err error
	if g.member, err = sharding.Join(context.Background(), config, g.options); err != nil {
		return nil, err
	}
	return g, nil
}

// contradicts needs no scheme. Two forms of one kind are found when the manager is created.
func (d declaration) contradicts(other declaration) bool {
	return d.key != other.key && reflect.TypeOf(d.object) == reflect.TypeOf(other.object) &&
		d.object.GetObjectKind().GroupVersionKind() == other.object.GetObjectKind().GroupVersionKind()
}

func declaredBothWays(kind string) error {
	return fmt.Errorf("sharding: %s is declared both Primary and Owned, but an object has one slot; "+
		"declare it once, or run its controller in another process and group", kind)
}

// Member returns the group's member, for its name and status.
func (g *Group) Member() *sharding.Member { return g.member }

// Ready is a check for the manager's AddReadyzCheck; see [sharding.Member.Ready]. It also fails once a sharded controller or
// the group has stopped. [Group.Complete] adds it, unless the manager runs.
func (g *Group) Ready(request *http.Request) error {
	if err := context.Cause(g.failed); err != nil {
		return err
	} else if request == nil {
		return g.member.Ready(context.Background())
	}
	return g.member.Ready(request.Context())
}

// Options returns the manager's options with a cache that shards the declared kinds. Cache.NewInformer, if set, still
// builds the informers of all other kinds.
//
// Leader election stays, for work that must run once in the cluster, and also keeps the group apart from an unsharded
// release of the program. Set RetryPeriod and LeaderElectionResourceLockInterface before this call.
//
// The group logs through the Logger that the options have at this call, or else through controller-runtime's.
func (g *Group) Options(options manager.Options) manager.Options {
	newCache := options.NewCache
	if newCache == nil {
		newCache = cache.New
	}
	if options.Logger.GetSink() != nil {
		g.logger = options.Logger.WithName("sharding")
	}
	reads := options.Client.Cache
	g.electsLeader = options.LeaderElection
	lock, lockErr := g.wrapElection(&options)
	options.NewCache = func(config *rest.Config, cacheOptions cache.Options) (cache.Cache, error) {
		if lockErr != nil {
			return nil, lockErr
		} else if readsOwnWrites(reads) {
			return nil, errors.New("sharding: EnableReadYourWritesConsistency needs events in the order of their revisions, " +
				"and a slot that moves breaks that order; turn it off")
		}
		if err := g.resolveKinds(cacheOptions.Scheme); err != nil {
			return nil, err
		}
		g.election = lock
		return g.newCache(newCache, config, cacheOptions)
	}
	return options
}

func (g *Group) resolveKinds(scheme *runtime.Scheme) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.scheme != nil {
		return errors.New("sharding: the group already has a manager; call shardmanager.New for each manager")
	}
	kinds := map[schema.GroupKind]*kind{}
	for _, d := range g.declared {
		gvk, err := apiutil.GVKForObject(d.object, scheme)
		if err != nil {
			return fmt.Errorf("sharding: unknown kind (%w); add it to the manager's Scheme", err)
		}
		k := &kind{
			key: d.key, gvk: gvk, hasOnlyChildren: d.hasOnlyChildren,
			clock: clock.RealClock{}, tombstones: newTombstones(clock.RealClock{}), elsewhere: newElsewhere(clock.RealClock{}),
		}
		if known := kinds[gvk.GroupKind()]; known != nil {
			if known.key != d.key {
				return declaredBothWays(gvk.GroupKind().String())
			}
			k.hasOnlyChildren = k.hasOnlyChildren || known.hasOnlyChildren
		}
		kinds[gvk.GroupKind()] = k
	}
	g.scheme = scheme
	g.kinds = kinds
	return nil
}

// kindOf returns nil for a kind that is not declared. The caller holds the lock.
func (g *Group) kindOf(object runtime.Object) *kind {
	gvk, err := apiutil.GVKForObject(object, g.scheme)
	if err != nil {
		return nil
	}
	return g.kinds[gvk.GroupKind()]
}

type newInformerFunc = func(toolscache.ListerWatcher, runtime.Object, time.Duration, toolscache.Indexers) toolscache.SharedIndexInformer

func (g *Group) newInformer(undeclared newInformerFunc) newInformerFunc {
	if undeclared == nil {
		undeclared = toolscache.NewSharedIndexInformer
	}
	return func(lw toolscache.ListerWatcher, example runtime.Object, resync time.Duration, indexers toolscache.Indexers) toolscache.SharedIndexInformer {
		g.mu.RLock()
		gvk, _ := apiutil.GVKForObject(example, g.scheme) // the cache has checked it
		k := g.kinds[gvk.GroupKind()]
		g.mu.RUnlock()
		if k == nil {
			return undeclared(g.withDenialLimit(lw, gvk.GroupKind()), example, resync, indexers)
		}
		informer := &partInformer{form: newForm(gvk, example), logger: g.logger, server: toolscache.ToListerWatcherWithContext(lw)}
		recorded := &toolscache.ListWatch{ListWithContextFunc: informer.list, WatchFuncWithContext: informer.server.WatchWithContext}
		informer.SharedIndexInformer = g.member.NewInformer(k.key, recorded, example, resync, indexers)
		informer.whole = informer.SharedIndexInformer.(whole.Informer)
		g.mu.Lock()
		defer g.mu.Unlock()
		k.informers = append(g.running(k), informer)
		return informer
	}
}

// running returns a new slice of the kind's informers that were not removed from the cache. The caller holds the lock.
func (g *Group) running(k *kind) []*partInformer {
	return slices.DeleteFunc(slices.Clone(k.informers), (*partInformer).IsStopped)
}
