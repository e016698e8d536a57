// Runs the habits and the mistakes of ordinary operators in a real manager.

package shardmanager

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/klog/v2/ktesting"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/source"
)

// twoPods has a Pod with a Secret in each member's part.
func twoPods(t *testing.T, options manager.Options, changes ...func(*manager.Options)) *rig {
	return twoPodsWith(t, nil, options, changes...)
}

var onlyChildren = []Option{OnlyChildren(secret)}

func twoPodsWith(t *testing.T, declared []Option, options manager.Options, changes ...func(*manager.Options)) *rig {
	t.Parallel()
	r := newRigWith(t, declared, options, changes...)
	r.put("Secret", "ours", theirs, r.put("Pod", "ours", ours))
	r.put("Secret", "theirs", ours, r.put("Pod", "theirs", theirs))
	return r
}

// byHand builds a controller without Complete.
func (r *rig) byHand(b *builder.Builder, reconciler reconcile.Reconciler) {
	r.must(r.manager.Add(r.group))
	r.must(b.WatchesRawSource(r.group.Opened(pod)).Complete(r.group.Gate(pod, reconciler)))
}

func (r *rig) indexByName() {
	r.must(r.manager.GetFieldIndexer().IndexField(r.t.Context(), pod, "name", func(o client.Object) []string { return []string{o.GetName()} }))
}

func expectEqual(t *testing.T, description, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %q, want %q", description, got, want)
	}
}

// unsynced is a source that never syncs.
type unsynced struct{ source.Source }

func (unsynced) Start(context.Context, queue) error { return nil }

func (unsynced) WaitForSync(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestMemberThatCannotWorkNeverJoins(t *testing.T) {
	t.Parallel()
	brief := controller.Options{CacheSyncTimeout: 2 * time.Second}
	for _, c := range []struct {
		name, forbidden, message string
		setUp                    func(*rig)
	}{
		{"another kind is forbidden", "list configmaps", "caches to sync", func(r *rig) {
			r.complete(r.pods().Owns(&corev1.ConfigMap{}).WithOptions(brief), r.recorder(""))
		}},
		{"a second controller does not sync", "", "caches to sync", func(r *rig) {
			r.complete(r.pods(), r.recorder(""))
			SourcesInEveryReplica()(r.group)
			r.complete(r.pods().WatchesRawSource(unsynced{}).WithOptions(brief), r.recorder(""))
		}},
		{"no list", "list secrets", "grant get, list and watch", func(r *rig) { r.complete(r.pods().Owns(secret), r.recorder("")) }},
		{"no list of a kind that is needed whole", "list secrets", "grant get, list and watch", func(r *rig) {
			r.complete(r.pods().Owns(secret, builder.MatchEveryOwner), r.recorder(""))
		}},
		{"no watch", "watch pods", "grant get, list and watch", func(r *rig) { r.complete(r.pods(), r.recorder("")) }},
		{"a second controller lacks Opened", "", "add WatchesRawSource", func(r *rig) {
			r.complete(r.pods(), r.recorder(""))
			r.must(r.pods().Complete(r.group.Gate(pod, r.recorder(""))))
		}},
		{"a second controller lacks Gate", "", "wrap its reconciler in group.Gate", func(r *rig) {
			r.complete(r.pods(), r.recorder(""))
			r.must(r.pods().WatchesRawSource(r.group.Opened(pod)).Complete(r.recorder("")))
		}},
		{"For names another kind", "", "name the kind of its For", func(r *rig) {
			r.complete(builder.ControllerManagedBy(r.manager).For(&corev1.ConfigMap{}), r.recorder(""))
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := twoPods(t, manager.Options{})
			r.forbidden = c.forbidden
			c.setUp(r)
			r.start()
			expectRemedy(t, r.ended(), c.message)
			r.neverJoined()
		})
	}
}

func TestWarmStandbyDoesNotJoin(t *testing.T) {
	r := twoPods(t, manager.Options{LeaderElection: true})
	r.byHand(r.pods().WithOptions(controller.Options{EnableWarmup: new(true)}), r.recorder(""))
	r.start()
	// The attempts are 2 s apart, and a member joins with its first patch after the second.
	r.await("four attempts to lead", func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.elections >= 4
	})
	r.neverJoined()
}

func TestCompleteRunsOnlyItsControllerWithoutALeader(t *testing.T) {
	r := twoPods(t, manager.Options{LeaderElection: true})
	r.complete(r.pods().WithOptions(controller.Options{MaxConcurrentReconciles: 2}), r.recorder("sharded"))
	r.byHand(r.pods().WithOptions(controller.Options{NeedLeaderElection: new(false)}), r.recorder("by hand"))
	leaderOnly, err := r.pods().Build(r.recorder(""))
	if r.must(err); !leaderOnly.(manager.LeaderElectionRunnable).NeedLeaderElection() {
		t.Error("another controller would run in every replica")
	}
	r.start()
	r.awaitSeen("sharded", "ours")
	r.awaitSeen("by hand", "ours")
	r.must(r.group.Ready(nil))
	if isClosed(r.manager.Elected()) {
		t.Error("the manager leads")
	}

	r = newRig(t, manager.Options{LeaderElection: true})
	elected := r.pods().WithOptions(controller.Options{NeedLeaderElection: new(true)})
	expectRemedy(t, r.group.Complete(r.manager, elected, pod, r.recorder("")), "NeedLeaderElection: false")
}

func TestCompleteWorksOnARunningManager(t *testing.T) {
	options, logs := withLogs()
	r := twoPods(t, options)
	r.start()
	r.await("the manager", func() bool { return isClosed(r.manager.Elected()) })
	r.complete(r.pods().Owns(secret), r.recorder("first"))
	r.complete(r.pods(), r.recorder("second"))
	r.awaitSeen("first", "ours")
	r.awaitSeen("second", "ours")
	r.must(r.group.Ready(nil))
	if strings.Count(logs.String(), "adds group.Ready before the start\n") != 1 {
		t.Errorf("want one reminder, without an error:\n%s", logs)
	}

	// A controller that was refused holds no other back.
	if err := r.group.Complete(r.manager, r.pods().For(pod), pod, r.recorder("")); err == nil {
		t.Error("a builder with two calls of For was accepted")
	}
	r.complete(r.pods().Owns(secret), r.recorder("in open slots"))
	r.awaitSeen("in open slots", "ours")
	if r.isCachedWhole("Pod") || r.isCachedWhole("Secret") {
		t.Error("a kind is cached whole")
	}
	r.otherLeaves()
	for _, label := range []string{"first", "second", "in open slots"} {
		r.awaitSeen(label, "theirs")
	}

	r.complete(builder.ControllerManagedBy(r.manager).For(&corev1.ConfigMap{}), r.recorder(""))
	expectRemedy(t, r.ended(), "name the kind of its For")
}

func TestMemberLeavesWhenItsControllerStops(t *testing.T) {
	r := twoPods(t, manager.Options{})
	c, err := controller.NewUnmanaged("pods", controller.Options{Reconciler: r.group.Gate(pod, r.recorder("")), SkipNameValidation: new(true)})
	r.must(err)
	r.must(c.Watch(r.group.Opened(pod)))
	r.must(c.Watch(source.Kind(r.manager.GetCache(), pod, &handler.TypedEnqueueRequestForObject[*corev1.Pod]{})))
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	r.must(r.manager.Add(r.group))
	r.must(r.manager.Add(manager.RunnableFunc(func(context.Context) error { return c.Start(ctx) })))
	r.start()
	r.awaitSeen("", "ours")
	stop()
	expectRemedy(t, r.ended(), "has stopped; keep it running")
}

func TestLeavingCancelsAWaitingReconcile(t *testing.T) {
	t.Parallel()
	for _, cause := range []string{"shutdown", "a failed cache"} {
		t.Run(cause, func(t *testing.T) {
			r := twoPods(t, manager.Options{})
			r.byHand(r.pods(), reconcile.Func(func(ctx context.Context, request reconcile.Request) (reconcile.Result, error) {
				defer func() { <-ctx.Done() }()
				return r.recorder("").Reconcile(ctx, request)
			}))
			r.start()
			r.awaitSeen("", "ours")
			if cause == "shutdown" {
				r.stop()
				r.must(r.ended())
			} else {
				r.must(r.manager.GetCache().RemoveInformer(t.Context(), pod))
				expectRemedy(t, r.ended(), "the informer of *v1.Pod has stopped")
			}
		})
	}
}

func TestOrdinaryControllerCachesOnlyItsPart(t *testing.T) {
	r := twoPodsWith(t, onlyChildren, manager.Options{})
	r.indexByName()
	mapped := handler.EnqueueRequestsFromMapFunc(func(ctx context.Context, o client.Object) []reconcile.Request {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		found := r.listed(ctx, &corev1.PodList{}, client.MatchingFields{"name": o.GetName()})
		_, _ = r.recorder("mapped").Reconcile(ctx, reconcile.Request{NamespacedName: key(found)})
		return nil
	})
	r.complete(r.pods().Owns(secret).Watches(&corev1.ConfigMap{}, mapped), r.recorder("", func(ctx context.Context, _ reconcile.Request) {
		expectEqual(t, "children", r.listed(ctx, &corev1.SecretList{}), "ours")
		for _, name := range []string{"ours", "theirs"} {
			var found corev1.Secret
			expectEqual(t, "a Secret", fmt.Sprint(r.manager.GetClient().Get(ctx, key(name), &found), " ", found.Name), "<nil> "+name)
		}
		if err := r.manager.GetClient().Get(ctx, key("missing"), &corev1.Secret{}); !apierrors.IsNotFound(err) {
			t.Errorf("a missing Secret: %v", err)
		}
	}))
	r.start()
	r.awaitSeen("", "ours")
	r.put("ConfigMap", "ours", ours)
	r.awaitSeen("mapped", "ours")
	r.must(r.manager.GetClient().Get(t.Context(), key("ours"), &corev1.Pod{}))
	if r.hasRequested("get pods") {
		t.Error("the server answered for a cached object")
	}
	r.must(r.manager.GetClient().Get(t.Context(), key("theirs"), &corev1.Pod{}))
	if r.isCachedWhole("Pod") || r.isCachedWhole("Secret") {
		t.Error("a kind is cached whole")
	}
	r.forbid("get pods")
	expectRemedy(t, r.manager.GetClient().Get(t.Context(), key("theirs"), &corev1.Pod{}), "grant get")
}

func TestListsThatNeedEveryObjectGetThem(t *testing.T) {
	r := twoPodsWith(t, onlyChildren, manager.Options{})
	r.indexByName()
	admitted := make(chan context.Context, 1)
	r.complete(r.pods().Owns(secret), r.recorder("", func(ctx context.Context, _ reconcile.Request) {
		if ctx = context.WithoutCancel(ctx); len(r.recorded("")) == 0 {
			expectEqual(t, "siblings", r.listed(ctx, &corev1.PodList{}), "ours theirs")
			admitted <- ctx
		}
	}))
	r.start()
	r.awaitSeen("", "ours")
	expectEqual(t, "a webhook", r.listed(t.Context(), &corev1.PodList{}, client.MatchingFields{"name": "theirs"}), "theirs")
	ctx := <-admitted
	r.await("a goroutine that outlives its reconcile", func() bool { return r.listed(ctx, &corev1.SecretList{}) == "ours theirs" })
}

func TestUnshardedControllerSeesEveryObject(t *testing.T) {
	r := twoPods(t, manager.Options{})
	r.complete(r.pods(), r.recorder("sharded"))
	r.must(r.pods().Complete(r.recorder("plain", func(ctx context.Context, request reconcile.Request) {
		if err := r.manager.GetClient().Get(ctx, request.NamespacedName, &corev1.Pod{}); err != nil {
			t.Error(err)
		}
	})))
	r.start()
	r.awaitSeen("plain", "ours", "theirs")
	r.awaitSeen("sharded", "ours")
	if slices.Contains(r.recorded("sharded"), "theirs") || r.hasRequested("get pods") {
		t.Errorf("the sharded controller saw %v, or the other read from the server", r.recorded("sharded"))
	}
}

func TestWatchAcrossSlotsGetsEveryEvent(t *testing.T) {
	t.Parallel()
	for name, mapping := range map[string]func(record func(client.Object)) handler.EventHandler{
		"a map function": func(record func(client.Object)) handler.EventHandler {
			return handler.EnqueueRequestsFromMapFunc(func(_ context.Context, o client.Object) []reconcile.Request { record(o); return nil })
		},
		"Funcs": func(record func(client.Object)) handler.EventHandler {
			return handler.Funcs{CreateFunc: func(_ context.Context, e event.CreateEvent, _ queue) { record(e.Object) }}
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := twoPods(t, manager.Options{})
			events := mapping(func(o client.Object) {
				_, _ = r.recorder("").Reconcile(context.Background(), reconcile.Request{NamespacedName: key(o.GetName())})
			})
			r.complete(r.pods().Owns(secret).Watches(secret, events).Watches(pod, events), r.recorder("sharded"))
			r.start()
			r.put("Secret", "referenced", theirs)
			r.put("Pod", "sibling", theirs)
			r.awaitSeen("", "referenced", "sibling")
		})
	}
}

func TestReconcileDoesNotReadItsObjectsSuccessor(t *testing.T) {
	r := twoPods(t, manager.Options{})
	r.complete(r.pods(), r.recorder("", func(ctx context.Context, request reconcile.Request) {
		r.put("Pod", "ours", theirs)
		var err error
		for found := (corev1.Pod{}); err == nil; err = r.manager.GetClient().Get(ctx, request.NamespacedName, &found) {
			if ctx.Err() != nil || found.UID != "" && found.UID != admissionOf(ctx).object.GetUID() {
				t.Errorf("the reconcile read %s", found.UID)
				return
			}
		}
		if !apierrors.IsConflict(err) {
			t.Error(err)
		}
	}))
	r.start()
	r.awaitSeen("", "ours")
}

func TestNewObjectGoesBeforeThoseOfATakeOver(t *testing.T) {
	r := twoPods(t, manager.Options{})
	const unchanged = 20
	for i := range unchanged {
		r.put("Secret", fmt.Sprint(i), theirs, r.put("Pod", fmt.Sprint(i), ours))
	}
	// The only worker waits in its first reconcile until the queue has everything.
	r.complete(r.pods().Owns(secret), r.recorder("", func(ctx context.Context, _ reconcile.Request) {
		if len(r.recorded("")) > 0 {
			return
		}
		awaitQueue := func(length int) {
			for r.group.allSources()[0].queue.Len() < length && ctx.Err() == nil {
				time.Sleep(time.Millisecond)
			}
		}
		awaitQueue(unchanged)
		// The queue may also count the running request.
		r.put("Pod", "new", ours)
		r.put("Pod", "newer", ours)
		awaitQueue(unchanged + 2)
	}))
	r.start()
	r.awaitSeen("", "new")
	if order := r.recorded(""); order[1] != "new" {
		t.Errorf("the order was %v", order)
	}
}

func TestReconcileListsAllOfAKindThatIsOwnedAndReferenced(t *testing.T) {
	r := twoPodsWith(t, onlyChildren, manager.Options{})
	none := handler.EnqueueRequestsFromMapFunc(func(context.Context, client.Object) []reconcile.Request { return nil })
	r.complete(r.pods().Owns(secret).Watches(secret, none), r.recorder("", func(ctx context.Context, _ reconcile.Request) {
		if len(r.recorded("")) > 0 {
			return
		}
		expectEqual(t, "Secrets", r.listed(ctx, &corev1.SecretList{}), "ours theirs")
	}))
	r.start()
	r.awaitSeen("", "ours")
}

func TestOwnerThatIsNotTheControllerHearsOfItsChild(t *testing.T) {
	t.Parallel()
	for name, build := range map[string]func(*rig){
		"MatchEveryOwner": func(r *rig) { r.complete(r.pods().Owns(secret, builder.MatchEveryOwner), r.recorder("")) },
		"by hand":         func(r *rig) { r.byHand(r.pods().Owns(secret, builder.MatchEveryOwner), r.recorder("")) },
		"beside Owns": func(r *rig) {
			everyOwner := handler.EnqueueRequestForOwner(r.manager.GetScheme(), r.manager.GetRESTMapper(), pod)
			r.complete(r.pods().Owns(secret).Watches(secret, everyOwner), r.recorder(""))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, manager.Options{})
			owner := r.put("Pod", "owner", ours)
			owner.Controller = nil
			build(r)
			r.start()
			r.awaitSeen("", "owner")
			// The take-over itself may reconcile the owner twice.
			r.await("events of the child", func() bool {
				r.put("Secret", "shared", theirs, owner)
				return len(r.recorded("")) > 5
			})
		})
	}
}

func TestOwnsIsRecognizedInEveryForm(t *testing.T) {
	r := twoPods(t, manager.Options{})
	gvk := corev1.SchemeGroupVersion.WithKind("Secret")
	untyped := &unstructured.Unstructured{}
	untyped.SetGroupVersionKind(gvk)
	metadata := &metav1.PartialObjectMetadata{}
	metadata.SetGroupVersionKind(gvk)
	b := r.pods().Owns(secret).Owns(secret, builder.MatchEveryOwner).Owns(untyped).Owns(metadata).Owns(secret, builder.OnlyMetadata)
	owns, err := r.manager.GetCache().(*shardedCache).inspectOwns(b)
	r.must(err)
	want := map[form]int{{gvk: gvk}: 1, {gvk: gvk, isUnstructured: true}: 1, {gvk: gvk, isMetadata: true}: 2}
	expectEqual(t, "Owns", fmt.Sprint(owns), fmt.Sprint(want))
}

func withLogs() (manager.Options, ktesting.Buffer) {
	logger := ktesting.NewLogger(ktesting.NopTL{}, ktesting.NewConfig(ktesting.BufferLogs(true)))
	return manager.Options{Logger: logger}, logger.GetSink().(ktesting.Underlier).GetBuffer()
}

func TestMemberAndInformersLogThroughTheManagersLogger(t *testing.T) {
	options, logs := withLogs()
	r := twoPods(t, options)
	r.complete(r.pods(), r.recorder(""))
	r.start()
	r.awaitSeen("", "ours")
	r.forbid("list pods")
	r.otherLeaves()
	for _, line := range []string{"sharding: changed the table", "sharding: cannot list or watch a sharded kind"} {
		r.await(line, func() bool { return strings.Contains(logs.String(), line) })
	}
}

func TestControllerBuiltByHandReportsAnotherOwner(t *testing.T) {
	options, logs := withLogs()
	r := twoPodsWith(t, onlyChildren, options)
	other := r.put("Pod", "other", theirs)
	other.Controller = nil
	r.put("Secret", "shared", ours, other)
	r.byHand(r.pods().Owns(secret, builder.MatchEveryOwner), r.recorder(""))
	r.start()
	r.await("the report", func() bool { return strings.Contains(logs.String(), `child="ops/shared"`) })
}

func TestControllersMayShareASource(t *testing.T) {
	r := twoPods(t, manager.Options{})
	opened := r.group.Opened(pod)
	r.must(r.manager.Add(r.group))
	for _, label := range []string{"first", "second"} {
		r.must(r.pods().WatchesRawSource(opened).Complete(r.group.Gate(pod, r.recorder(label))))
	}
	r.start()
	r.awaitSeen("first", "ours")
	r.awaitSeen("second", "ours")
	if r.isCachedWhole("Pod") {
		t.Error("Pods are cached whole")
	}
}

func TestControllerThatStartsASharedSourceLateIsBound(t *testing.T) {
	r := twoPods(t, manager.Options{})
	opened := r.group.Opened(pod)
	gate := r.group.Gate(pod, r.recorder(""))
	r.must(r.manager.Add(r.group))
	r.must(r.pods().WatchesRawSource(opened).Complete(gate))
	late, err := r.pods().Build(gate)
	r.must(err)
	r.start()
	r.awaitSeen("", "ours")
	r.await("the second controller's handler", func() bool {
		r.group.bindMu.Lock()
		defer r.group.bindMu.Unlock()
		return len(r.group.unbound) > 0
	})
	r.must(late.Watch(opened))
	if s := r.group.allSources()[1]; len(s.handlers) != 1 {
		t.Errorf("the source has %d handlers", len(s.handlers))
	}
}

func TestMemberLeavesWhenAKindThatItNeedsStaysForbidden(t *testing.T) {
	t.Parallel()
	for forbidden, setUp := range map[string]func(*rig){
		"watch configmaps": func(r *rig) { r.complete(r.pods().Owns(&corev1.ConfigMap{}), r.recorder("")) },
		"list configmaps": func(r *rig) {
			r.complete(r.pods(), r.recorder("", func(ctx context.Context, _ reconcile.Request) {
				_ = r.manager.GetClient().Get(ctx, key("first"), &corev1.ConfigMap{})
			}))
		},
	} {
		t.Run(forbidden, func(t *testing.T) {
			r := twoPods(t, manager.Options{})
			r.forbidden = forbidden
			r.group.denialLimit = 0
			setUp(r)
			r.start()
			expectRemedy(t, r.ended(), "cannot cache ConfigMap")
		})
	}
}
