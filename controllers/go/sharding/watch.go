// The one watch that the reflector sees: the server's events, and the difference after each new list.

package sharding

import (
	"context"
	"errors"
	"math/rand/v2"
	"reflect"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"

	"weir.dev/controllers/internal/moved"
)

const (
	storePoll       = 10 * time.Millisecond
	minWatchSeconds = 300
)

// version identifies one state of one object.
type version struct {
	uid      types.UID
	revision string
}

func versionOf(o metav1.Object) version { return version{o.GetUID(), o.GetResourceVersion()} }

// delivery is the state of an object that the reflector was last given.
type delivery struct {
	version
	slot uint8
}

func (s *source) deliveryOf(o metav1.Object) delivery { return delivery{versionOf(o), s.key.slot(o)} }

func keyOf(o metav1.Object) string { return cache.MetaObjectToName(o).String() }

// feed writes into the reflector's watch until that is stopped.
type feed struct {
	*source
	events chan watch.Event
	stop   context.CancelFunc
}

func (f *feed) ResultChan() <-chan watch.Event { return f.events }
func (f *feed) Stop()                          { f.stop() }

func (s *source) watch(ctx context.Context, _ metav1.ListOptions) (watch.Interface, error) {
	ctx, stop := context.WithCancel(ctx)
	f := &feed{source: s, events: make(chan watch.Event), stop: stop}
	s.turn <- struct{}{}
	go func() {
		defer func() { <-s.turn }()
		defer close(f.events)
		f.run(ctx)
	}()
	return f, nil
}

func (f *feed) run(ctx context.Context) {
	f.confirm(ctx)
	poll := f.member.state.times.poll
	for backoff := poll / 4; ctx.Err() == nil; {
		t := f.target()
		began := time.Now()
		err := f.follow(ctx, t)
		if ctx.Err() != nil || !t.isSame(f.target()) || f.revision != "" && f.dropSelector(err) {
			continue
		}
		if apierrors.IsResourceExpired(err) || apierrors.IsGone(err) || apierrors.HasStatusCause(err, metav1.CauseTypeResourceVersionTooLarge) {
			f.revision = ""
		} else if err != nil {
			f.report(err)
			f.onError(ctx, err)
		}
		if time.Since(began) > 10*poll {
			backoff = poll / 4
		}
		select {
		case <-time.After(wait.Jitter(backoff, 1)):
		case <-t.current.Done():
		case <-ctx.Done():
		}
		backoff = min(2*backoff, 4*poll)
	}
}

// follow lists if it must, and then watches until the slots change or the server ends the watch.
func (f *feed) follow(ctx context.Context, t target) error {
	// A change of slots ends the requests only. A half-applied difference could undo the next one after it is confirmed.
	requests, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.current, cancel)()
	if !t.isWhole {
		defer context.AfterFunc(f.widening, cancel)()
	}
	f.movePart(t)
	if !f.listed.covers(t) || f.revision == "" {
		// While a list hangs, the slots that stay open miss every change.
		listing, stop := context.WithTimeout(requests, f.member.state.times.syncLimit)
		objects, err := f.list(listing, t, f.stubIfDelivered)
		stop()
		if err != nil {
			return err
		}
		f.noteFirstLists()
		f.sendDifference(ctx, objects)
		f.confirm(ctx)
	}
	if t.held().Len() == 0 {
		<-requests.Done()
		return nil
	}
	timeout := minWatchSeconds + rand.Int64N(minWatchSeconds)
	w, err := f.server.WatchWithContext(requests, metav1.ListOptions{
		ResourceVersion: f.revision, ShardSelector: f.selector, AllowWatchBookmarks: true, TimeoutSeconds: &timeout,
	})
	if err != nil {
		return err
	}
	defer w.Stop()
	// A server may accept every watch and then end it. One has worked once it has lasted or brought an event.
	lasted := time.After(f.member.state.times.poll)
	hasWorked := false
	for {
		select {
		case <-requests.Done():
			return nil
		case <-lasted:
		case event, isOpen := <-w.ResultChan():
			if !isOpen && !hasWorked {
				return errors.New("the watch ended at once")
			} else if !isOpen {
				return nil
			}
			if err := f.forward(ctx, event); err != nil {
				return err
			}
		}
		if !hasWorked {
			hasWorked = true
			f.reportSuccess()
		}
	}
}

func (f *feed) forward(ctx context.Context, event watch.Event) error {
	if event.Type == watch.Error {
		return apierrors.FromObject(event.Object)
	}
	o, hasMetadata := event.Object.(object)
	if !hasMetadata {
		return errors.New("the watch sent an object without metadata")
	}
	f.revision = o.GetResourceVersion()
	key := keyOf(o)
	_, isDelivered := f.delivered[key]
	switch {
	case event.Type == watch.Bookmark:
		f.send(ctx, watch.Bookmark, o)
	case event.Type != watch.Deleted && f.holds(o):
		f.put(ctx, o)
	case !isDelivered:
		f.member.dropped.Add(1)
	case event.Type == watch.Deleted && f.holds(o):
		delete(f.delivered, key)
		f.send(ctx, watch.Deleted, o)
	default:
		f.remove(ctx, key, false)
	}
	return nil
}

// stubIfDelivered keeps a list from holding a second copy of what is in the store.
func (f *feed) stubIfDelivered(o object) object {
	if key := keyOf(o); f.delivered[key].version == versionOf(o) {
		return f.stub(key, versionOf(o)).(object) // it has the type of o
	}
	return o
}

// sendDifference turns what was delivered into the listed objects. Unchanged objects cause no event.
func (f *feed) sendDifference(ctx context.Context, objects []object) {
	listed := make(map[string]types.UID, len(objects))
	for _, o := range objects {
		listed[keyOf(o)] = o.GetUID()
	}
	for key, old := range f.delivered {
		if uid, found := listed[key]; !found || uid != old.uid {
			f.remove(ctx, key, !found && !f.listed.held().Has(old.slot))
		}
	}
	for _, o := range objects {
		if f.delivered[keyOf(o)].version != versionOf(o) {
			f.put(ctx, o)
		}
	}
	if f.revision != "" {
		f.send(ctx, watch.Bookmark, f.stub("", version{revision: f.revision}))
	}
}

func (f *feed) put(ctx context.Context, o object) {
	key := keyOf(o)
	change := watch.Added
	if _, isDelivered := f.delivered[key]; isDelivered {
		change = watch.Modified
	}
	f.delivered[key] = f.deliveryOf(o)
	f.send(ctx, change, o)
}

// remove deletes an object from the cache. The event carries its last state, whose owner must hear of it, as a copy,
// because the informer's transform may write to it.
func (f *feed) remove(ctx context.Context, key string, hasMoved bool) {
	var last object
	if !waitUntil(ctx, func() bool { last = f.shown(key); return last != nil }) {
		return
	}
	deleted := last.DeepCopyObject()
	if reflect.TypeOf(deleted) != reflect.TypeOf(f.blank) {
		// A transform changed the type, and the reflector would ignore the event.
		deleted = f.stub(key, f.delivered[key].version)
	}
	if hasMoved {
		moved.Mark(deleted)
	}
	delete(f.delivered, key)
	f.send(ctx, watch.Deleted, deleted)
}

func (f *feed) stub(key string, v version) runtime.Object {
	stub := f.blank.DeepCopyObject()
	if o, hasMetadata := stub.(object); hasMetadata {
		namespace, name, _ := cache.SplitMetaNamespaceKey(key) // keyOf made it
		o.SetNamespace(namespace)
		o.SetName(name)
		o.SetUID(v.uid)
		o.SetResourceVersion(v.revision)
	}
	return stub
}

func (f *feed) send(ctx context.Context, change watch.EventType, o runtime.Object) {
	select {
	case f.events <- watch.Event{Type: change, Object: o}:
	case <-ctx.Done():
	}
}

// shown returns the store's object if it is the one that was last delivered.
func (f *feed) shown(key string) object {
	item, _, _ := f.store.GetByKey(key)
	if o, found := item.(object); found && versionOf(o) == f.delivered[key].version {
		return o
	}
	return nil
}

// confirm tells the member once the store shows the last list. LastSyncResourceVersion would run ahead of the store.
func (f *feed) confirm(ctx context.Context) {
	isShown := waitUntil(ctx, func() bool {
		for key := range f.delivered {
			if f.shown(key) == nil {
				return false
			}
		}
		return len(f.store.ListKeys()) == len(f.delivered)
	})
	if isShown && f.listed.isWhole {
		f.markWidened()
	}
	if isShown {
		f.member.changeCaches(func() {
			f.progress.epoch = f.listed.epoch
			f.progress.failure = nil
		})
	}
}

// waitUntil returns false if the context has ended, since events may then have been lost.
func waitUntil(ctx context.Context, condition func() bool) bool {
	err := wait.PollUntilContextCancel(ctx, storePoll, true, func(context.Context) (bool, error) { return condition(), nil })
	return err == nil && ctx.Err() == nil
}
