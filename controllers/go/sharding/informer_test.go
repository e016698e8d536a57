// Runs a sharded informer against a scripted server, and moves its slots by hand.

package sharding

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
)

// scripted is a server that ignores selectors and sends one object in a page, and the informer that reads it.
type scripted struct {
	t        *testing.T
	member   *Member
	informer cache.SharedIndexInformer
	lists    chan metav1.ListOptions // first pages
	watches  chan scriptedWatch
	events   chan string
	opened   chan string // the slots, and the keys in the store at that moment

	mu      sync.Mutex
	objects []corev1.ConfigMap
	refusal error // of a list with a selector
}

type scriptedWatch struct {
	*watch.RaceFreeFakeWatcher
	options metav1.ListOptions
}

func inSlot(name string, slot uint8, revision string) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name, UID: uidIn(slot), ResourceVersion: revision}}
}

func childOf(slot uint8, revision string) *corev1.ConfigMap {
	child := inSlot("child", 99, revision)
	child.OwnerReferences = []metav1.OwnerReference{{UID: uidIn(98)}, {UID: uidIn(slot), Controller: new(true)}}
	return child
}

func (s *scripted) list(_ context.Context, options metav1.ListOptions) (runtime.Object, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if options.Continue == "" {
		s.lists <- options
	}
	if options.ShardSelector != "" && s.refusal != nil {
		return nil, s.refusal
	}
	index, _ := strconv.Atoi(options.Continue)
	page := &corev1.ConfigMapList{ListMeta: metav1.ListMeta{ResourceVersion: "50"}, Items: s.objects[index : index+1]}
	if index+1 < len(s.objects) {
		page.Continue = strconv.Itoa(index + 1)
	}
	return page.DeepCopy(), nil
}

func (s *scripted) watch(_ context.Context, options metav1.ListOptions) (watch.Interface, error) {
	w := scriptedWatch{watch.NewRaceFreeFake(), options}
	s.watches <- w
	return w, nil
}

func (s *scripted) serve(refusal error, objects ...*corev1.ConfigMap) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refusal = refusal
	s.objects = nil
	for _, o := range objects {
		s.objects = append(s.objects, *o)
	}
}

func startInformer(t *testing.T, key Key) *scripted {
	s := &scripted{
		t: t, member: newMember(nil, "a", Options{TimeScale: 0.01}),
		lists: make(chan metav1.ListOptions, 100), watches: make(chan scriptedWatch, 100),
		events: make(chan string, 100), opened: make(chan string, 100),
	}
	lw := &cache.ListWatch{ListWithContextFunc: s.list, WatchFuncWithContext: s.watch}
	s.informer = s.member.NewInformer(key, lw, &corev1.ConfigMap{}, 0, cache.Indexers{})
	record := func(change string, item any) {
		o := item.(*corev1.ConfigMap)
		s.events <- fmt.Sprintf("%s %s@%s in %d", change, o.Name, o.ResourceVersion, key.slot(o))
	}
	_, err := s.informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(o any) { record("add", o) },
		UpdateFunc: func(_, o any) { record("update", o) },
		DeleteFunc: func(o any) {
			if Moved(o) {
				record("move", o)
			} else {
				record("delete", o)
			}
		},
	})
	must(t, err)
	must(t, s.informer.SetTransform(func(o any) (any, error) {
		o.(*corev1.ConfigMap).Annotations = nil
		return o, nil
	}))
	s.member.OnOpen(func(slots Slots) {
		s.opened <- fmt.Sprint(slots, " ", slices.Sorted(slices.Values(s.informer.GetStore().ListKeys())))
	})
	go s.informer.RunWithContext(t.Context())
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if !cache.WaitForCacheSync(ctx.Done(), s.informer.HasSynced) || len(s.lists)+len(s.watches) > 0 {
		t.Fatal("without slots the informer must sync and send no request")
	}
	return s
}

func (s *scripted) own(text string) {
	var slots Slots
	must(s.t, slots.UnmarshalText([]byte(text)))
	s.member.changeCaches(func() { s.member.learn(&lease{table: table{Members: members{"a": {Slots: slots}}}}, 0) })
}

func next[T any](t *testing.T, values <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-values:
	case <-time.After(time.Minute):
		t.Fatalf("no %T arrived", value)
	}
	return value
}

func expect(t *testing.T, values <-chan string, wanted ...string) {
	t.Helper()
	for _, want := range wanted {
		if got := next(t, values); got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
}

func TestMoveSendsOnlyTheDifferenceAndThenOpens(t *testing.T) {
	s := startInformer(t, Primary)
	s.serve(nil, inSlot("stays", 1, "1"), inSlot("goes", 2, "2"), inSlot("comes", 3, "3"), inSlot("changes", 4, "4"))
	s.own("1-2,4")
	expect(t, s.opened, "1-2,4 [changes goes stays]")
	expect(t, s.events, "add stays@1 in 1", "add goes@2 in 2", "add changes@4 in 4")
	list := next(t, s.lists)
	first := next(t, s.watches)
	if list.ResourceVersion != "" || strings.Count(list.ShardSelector, "object.metadata.uid") != 2 ||
		first.options.ResourceVersion != "50" || first.options.ShardSelector != list.ShardSelector {
		t.Errorf("list %+v, watch %+v", list, first.options)
	}
	if dropped := s.member.Status().Dropped; dropped != 1 {
		t.Errorf("%d objects were dropped, want 1", dropped)
	}

	s.serve(nil, inSlot("stays", 1, "1"), inSlot("goes", 2, "2"), inSlot("comes", 3, "3"), inSlot("changes", 4, "9"))
	s.own("1,3-4")
	expect(t, s.opened, "3 [changes comes stays]")
	expect(t, s.events, "move goes@2 in 2", "add comes@3 in 3", "update changes@9 in 4")
	if next(t, s.watches); !first.IsStopped() {
		t.Error("two watches are open")
	}

	s.serve(nil, inSlot("stays", 3, "11"))
	s.own("1,3")
	got := []string{next(t, s.events), next(t, s.events), next(t, s.events)}
	if slices.Sort(got); !slices.Equal(got, []string{"delete comes@3 in 3", "delete stays@1 in 1", "move changes@9 in 4"}) {
		t.Errorf("want two deletions and a move before the object that was created again: %v", got)
	}
	expect(t, s.events, "add stays@11 in 3")
	s.own("")
	expect(t, s.events, "move stays@11 in 3")
}

func TestChildFollowsItsController(t *testing.T) {
	s := startInformer(t, Owned)
	s.serve(nil, childOf(2, "1"), inSlot("orphan", 1, "2"))
	s.own("1")
	w := next(t, s.watches)
	if !strings.Contains(w.options.ShardSelector, "object.metadata.controllerUID") {
		t.Errorf("the selector is %q", w.options.ShardSelector)
	}
	w.Modify(childOf(1, "51"))
	w.Modify(childOf(2, "52"))
	w.Delete(childOf(2, "53"))
	w.Delete(inSlot("orphan", 1, "54"))
	expect(t, s.events, "add orphan@2 in 1", "add child@51 in 1", "delete child@51 in 1", "delete orphan@54 in 1")
}

func TestRefusedSelectorIsLeftOutUntilTheNextList(t *testing.T) {
	for _, code := range []int32{400, 406, 500} {
		s := startInformer(t, Primary)
		s.serve(&apierrors.StatusError{ErrStatus: metav1.Status{Code: code}}, inSlot("a", 1, "1"))
		for _, slots := range []string{"1", "1-2"} {
			s.own(slots)
			if next(t, s.lists).ShardSelector == "" || next(t, s.lists).ShardSelector != "" || next(t, s.watches).options.ShardSelector != "" {
				t.Fatalf("after %d, want a list with the selector, and a list and a watch without", code)
			}
		}
	}
}

func TestBrokenWatchResumesAndExpiredWatchLists(t *testing.T) {
	s := startInformer(t, Primary)
	s.serve(nil, inSlot("a", 1, "1"))
	s.own("1")
	w := next(t, s.watches)
	w.Add(inSlot("other", 2, "60"))
	w.Error(apierrors.NewClientErrorReporter(500, "GET", "ClientWatchDecoding").AsObject(context.Canceled))
	if w = next(t, s.watches); w.options.ResourceVersion != "60" || w.options.ShardSelector == "" {
		t.Errorf("after a broken connection the watch has %+v", w.options)
	}
	w.Error(&metav1.Status{Status: metav1.StatusFailure, Code: 500})
	if w = next(t, s.watches); w.options.ShardSelector != "" || len(s.lists) != 1 {
		t.Errorf("after a 500 the watch has %+v", w.options)
	}
	s.serve(nil, inSlot("a", 1, "70"))
	w.Error(&apierrors.NewResourceExpired("too old").ErrStatus)
	expect(t, s.events, "add a@1 in 1", "update a@70 in 1")
}

func TestSlotStaysClosedWhileTheStoreLags(t *testing.T) {
	s := startInformer(t, Primary)
	entered := make(chan bool, 1)
	release := make(chan struct{})
	// The store calls an index function before it shows an object.
	must(t, s.informer.AddIndexers(cache.Indexers{"slow": func(any) ([]string, error) {
		entered <- true
		<-release
		return nil, nil
	}}))
	s.serve(nil, inSlot("a", 1, "1"))
	s.own("1")
	next(t, entered)
	status := s.member.Status()
	close(release)
	if status.Syncing != 1 {
		t.Errorf("the status is %+v", status)
	}
	expect(t, s.opened, "1 [a]")
}

func TestOnlyASlotsFirstListCountsAsInitial(t *testing.T) {
	s := startInformer(t, Primary)
	added := make(chan string, 100)
	_, err := s.informer.AddEventHandler(cache.ResourceEventHandlerDetailedFuncs{
		AddFunc: func(o any, isInitial bool) { added <- fmt.Sprint(o.(*corev1.ConfigMap).Name, " ", isInitial) },
	})
	must(t, err)
	s.serve(nil, inSlot("old", 1, "1"))
	s.own("1")
	expect(t, added, "old true")
	next(t, s.watches).Add(inSlot("watched", 1, "51"))
	expect(t, added, "watched false")
	s.serve(nil, inSlot("missed", 1, "52"), inSlot("taken", 2, "2"))
	s.own("1-2")
	expect(t, added, "missed false", "taken true")
}
