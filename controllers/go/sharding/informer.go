// The stock informer over a ListerWatcher that follows the member's slots.

package sharding

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
)

// Key says which uid gives an object its slot.
type Key int

const (
	// Primary objects are the ones that the controller reconciles. Their own uid counts.
	Primary Key = iota
	// Owned objects follow their controlling owner. Without one, their own uid counts.
	Owned
)

func (k Key) slot(o metav1.Object) uint8 {
	if owner := metav1.GetControllerOfNoCopy(o); k == Owned && owner != nil {
		return SlotOf(owner.UID)
	}
	return SlotOf(o.GetUID())
}

func (k Key) field() string {
	if k == Owned {
		return "object.metadata.controllerUID"
	}
	return "object.metadata.uid"
}

// NewInformer is [cache.NewSharedIndexInformer] for a sharded kind. The informer holds the objects of the member's slots,
// and its handlers see a slot that moves as additions or deletions; [Moved] tells those from real deletions. The objects that
// come with a slot count as its initial list. Without slots the informer is empty and synced.
//
// No slot opens until the informer runs and holds it. A transform must keep each object's uid and resourceVersion.
func (m *Member) NewInformer(key Key, lw cache.ListerWatcher, example runtime.Object, resync time.Duration, indexers cache.Indexers) cache.SharedIndexInformer {
	blank := reflect.New(reflect.TypeOf(example).Elem()).Interface().(runtime.Object)
	kind := example.GetObjectKind().GroupVersionKind()
	blank.GetObjectKind().SetGroupVersionKind(kind)
	s := &source{
		member: m, key: key, server: cache.ToListerWatcherWithContext(lw), blank: blank,
		progress: &progress{kind: kind.Kind, isPrimary: key == Primary}, turn: make(chan struct{}, 1),
	}
	s.progress.try = s.try
	s.widening, s.widen = context.WithCancel(context.Background())
	s.widened, s.markWidened = context.WithCancel(context.Background())
	s.stopping, s.markStopping = context.WithCancel(context.Background())
	s.part.Store(new(allSlots))
	s.onError = func(ctx context.Context, err error) {
		klog.FromContext(ctx).Info("cannot list or watch a sharded kind; retrying", "kind", s.progress.kind, "err", err)
	}
	if kind.Kind == "" {
		s.progress.kind = fmt.Sprintf("%T", example)
	}
	wrapper := &cache.ListWatch{ListWithContextFunc: s.initialList, WatchFuncWithContext: s.watch}
	stock := cache.NewSharedIndexInformer(cache.ToListWatcherWithWatchListSemantics(wrapper, s), example, resync, indexers)
	s.store = stock.GetStore()
	m.changeCaches(func() { m.caches[s.progress] = true })
	return &informer{SharedIndexInformer: stock, source: s}
}

// informer stops holding slots back when it stops.
type informer struct {
	cache.SharedIndexInformer
	source *source
}

func (i *informer) Run(stop <-chan struct{}) { i.RunWithContext(wait.ContextForChannel(stop)) }

func (i *informer) RunWithContext(ctx context.Context) {
	// The stock informer returns only after its handlers, one of which may wait for all objects.
	defer context.AfterFunc(ctx, i.source.markStopping)()
	i.SharedIndexInformer.RunWithContext(ctx)
	// The stock informer returns at once from a second call, and keeps running.
	if m := i.source.member; i.IsStopped() {
		i.source.markStopping()
		m.changeCaches(func() { m.removeCache(i.source.progress) })
	}
}

// object is an API object with metadata.
type object interface {
	runtime.Object
	metav1.Object
}

// source stands between a reflector and the server. It handles changes of slots and broken watches itself, because the
// reflector's back-off would leave slots unserved for up to a minute.
type source struct {
	member   *Member
	key      Key
	server   cache.ListerWatcherWithContext
	blank    runtime.Object
	store    cache.Store
	progress *progress
	onError  func(context.Context, error)
	// firstLists has the revision of each held slot's first list.
	firstLists [slotCount]atomic.Pointer[string]

	// widening ends when the informer is to hold all objects, widened once its store does, and stopping when it is to stop.
	widening, widened, stopping      context.Context
	widen, markWidened, markStopping context.CancelFunc
	isWidened                        atomic.Bool
	// part has the slots that the handlers see: all that are in the store, and the member's once the informer is widened.
	part atomic.Pointer[Slots]
	// views has the *view of each handler's registration.
	views sync.Map

	// turn guards the fields below, which the reflector's list and watch use in turn.
	turn      chan struct{}
	listed    target
	selector  string // empty once the server has refused it
	revision  string // to watch from; empty if a list is needed
	delivered map[string]delivery
}

// IsWatchListSemanticsUnSupported makes the reflector begin with a list.
func (s *source) IsWatchListSemanticsUnSupported() bool { return true }

// initialList ignores the reflector's options, which would allow a stale list.
func (s *source) initialList(ctx context.Context, _ metav1.ListOptions) (runtime.Object, error) {
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	t := s.target()
	s.movePart(t)
	objects, err := s.list(ctx, t, func(o object) object { return o })
	if err != nil {
		s.report(err)
		return nil, err
	}
	s.noteFirstLists()
	list := &internalversion.List{ListMeta: metav1.ListMeta{ResourceVersion: s.revision}}
	s.delivered = make(map[string]delivery, len(objects))
	for _, o := range objects {
		s.delivered[keyOf(o)] = s.deliveryOf(o)
		list.Items = append(list.Items, o)
	}
	return list, nil
}

func (s *source) target() target {
	t := s.member.currentTarget()
	t.isWhole = s.isWidened.Load()
	return t
}

// list returns the objects of the target's slots from a consistent list. Of each it holds only what keep returns.
func (s *source) list(ctx context.Context, t target, keep func(object) object) (objects []object, err error) {
	s.listed = t
	s.revision = ""
	s.selector = ""
	if !t.isWhole {
		s.selector = t.slots.selector(s.key.field())
	}
	if t.held().Len() == 0 {
		return nil, nil
	}
	if objects, err = s.listPages(ctx, keep); s.dropSelector(err) {
		return s.listPages(ctx, keep)
	}
	return objects, err
}

const pageSize = 500

// listPages filters page by page, so that a server that ignores the selector costs one page of memory.
func (s *source) listPages(ctx context.Context, keep func(object) object) (objects []object, err error) {
	options := metav1.ListOptions{Limit: pageSize, ShardSelector: s.selector}
	// Any other value lets the server answer from a cache that lacks the last owner's writes.
	options.ResourceVersion = ""
	for {
		page, err := s.server.ListWithContext(ctx, options)
		if err != nil {
			return nil, err
		}
		err = meta.EachListItemWithAlloc(page, func(item runtime.Object) error {
			o, hasMetadata := item.(object)
			if !hasMetadata {
				return fmt.Errorf("the list has an item of type %T, which has no metadata", item)
			} else if s.holds(o) {
				objects = append(objects, keep(o))
			} else {
				s.member.dropped.Add(1)
			}
			return nil
		})
		listMeta, metaErr := meta.ListAccessor(page)
		if err = errors.Join(err, metaErr); err != nil {
			return nil, err
		}
		if listMeta.GetContinue() == "" {
			s.revision = listMeta.GetResourceVersion()
			return objects, nil
		}
		options = metav1.ListOptions{Limit: pageSize, ShardSelector: s.selector, Continue: listMeta.GetContinue()}
	}
}

func (s *source) holds(o object) bool { return s.listed.held().Has(s.key.slot(o)) }

// dropSelector goes without the selector until the next list if the error may be the server's refusal of it.
func (s *source) dropSelector(err error) bool {
	var status apierrors.APIStatus
	// client-go reports a broken connection of a watch as a 500 of its own.
	if s.selector == "" || !errors.As(err, &status) || apierrors.HasStatusCause(err, "ClientWatchDecoding") {
		return false
	}
	switch status.Status().Code {
	case http.StatusBadRequest, http.StatusNotAcceptable, http.StatusInternalServerError:
		s.selector = ""
	}
	return s.selector == ""
}
