// Tests of informers under churn and apiserver faults.

package suite

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/record"
	"weir.dev/tests/real/internal/wait"
)

// startMode is how an informer loads its initial state.
type startMode string

const (
	startWithList      startMode = "list"      // a list from resourceVersion=0, then a watch
	startWithWatchList startMode = "watchlist" // a watch with initial events
)

// informer is a client-go informer connected to weir, with a tap that records its responses.
type informer struct {
	name  string
	kind  resource
	ns    string // "" for all namespaces
	label string // a label selector, or ""
	start startMode
	weir  client.Endpoint
	agent string
	tap   *client.Tap

	shared cache.SharedIndexInformer
}

// informerGroup is a set of informers over the same namespaces.
type informerGroup struct {
	informers  []*informer
	namespaces []string
	label      string // value of the "wave" label on all of its objects
}

const informerGroupSize = 50

// newInformerGroup creates a mix of typed and dynamic informers, with both start modes and three namespace scopes.
func newInformerGroup(t testing.TB) *informerGroup {
	t.Helper()
	w := &informerGroup{namespaces: []string{createNamespace(t), createNamespace(t)}, label: fmt.Sprintf("wave-%d", nextID.Add(1))}
	for i := range informerGroupSize {
		in := &informer{
			kind:  testResources[i/2%2],
			start: []startMode{startWithList, startWithWatchList}[i%2],
			ns:    append(w.namespaces, "")[i%3],
			weir:  plane.Weir.Endpoint(i / 4), // every variant on every proxy
			agent: uniqueUserAgent(t, "informer"),
			tap:   &client.Tap{},
		}
		if in.ns == "" { // exclude other tests' objects
			in.label = "wave=" + w.label
		}
		in.name = fmt.Sprintf("informer %d: %s of %s in %q", i, in.start, in.kind.plural, in.ns)
		if err := in.build(i%4 < 2); err != nil {
			t.Fatal(err)
		}
		w.informers = append(w.informers, in)
	}
	return w
}

func (in *informer) config() *rest.Config {
	return &rest.Config{
		Host:            in.weir.URL,
		BearerToken:     cluster.AdminToken,
		UserAgent:       in.agent,
		TLSClientConfig: rest.TLSClientConfig{CAData: in.weir.CA},
		ContentConfig:   rest.ContentConfig{ContentType: runtime.ContentTypeJSON, AcceptContentTypes: runtime.ContentTypeJSON},
		WrapTransport:   func(next http.RoundTripper) http.RoundTripper { return in.tap.Wrap(in.weir.AccessLog.Repeating(next)) },
		QPS:             -1,
	}
}

func (in *informer) build(typed bool) error {
	var lists func(context.Context, metav1.ListOptions) (runtime.Object, error)
	var watches func(context.Context, metav1.ListOptions) (watch.Interface, error)
	var example runtime.Object
	if typed && in.kind == configMaps {
		set, err := kubernetes.NewForConfig(in.config())
		if err != nil {
			return err
		}
		of := set.CoreV1().ConfigMaps(in.ns)
		example = &corev1.ConfigMap{}
		lists = func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) { return of.List(ctx, o) }
		watches = of.Watch
	} else {
		set, err := dynamic.NewForConfig(in.config())
		if err != nil {
			return err
		}
		version, err := schema.ParseGroupVersion(in.kind.apiVersion)
		if err != nil {
			return err
		}
		of := set.Resource(version.WithResource(in.kind.plural)).Namespace(in.ns)
		example = &unstructured.Unstructured{}
		lists = func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) { return of.List(ctx, o) }
		watches = of.Watch
	}
	in.shared = cache.NewSharedIndexInformer(in.listerWatcher(lists, watches), example, 0, cache.Indexers{})
	return nil
}

// listOnly makes the reflector use list and watch instead of a streaming list.
type listOnly struct{ *cache.ListWatch }

func (listOnly) IsWatchListSemanticsUnSupported() bool { return true }

func (in *informer) listerWatcher(lists cache.ListWithContextFunc, watches cache.WatchFuncWithContext) cache.ListerWatcher {
	both := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			o.LabelSelector = in.label
			return lists(ctx, o)
		},
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			o.LabelSelector = in.label
			if o.ResourceVersion == "" { // replace the reflector's consistent read: any revision will do
				o.ResourceVersion = "0"
			}
			return watches(ctx, o)
		},
	}
	if in.start == startWithList {
		return listOnly{both}
	}
	return both
}

// matches returns a matcher for the informer's namespace and label.
func (in *informer) matches(label string) record.Matcher {
	return func(o client.Object) bool {
		return (in.ns == "" || o.Metadata.Namespace == in.ns) && o.Metadata.Labels["wave"] == label
	}
}

// run starts all informers and waits until they have synced.
func (w *informerGroup) run(t testing.TB) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	for _, in := range w.informers {
		go in.shared.RunWithContext(ctx)
	}
	for _, in := range w.informers {
		wait.Eventually(t, in.name+" has synced", time.Minute, func() error {
			if !in.shared.HasSynced() {
				return fmt.Errorf("last exchange %s", in.lastExchange())
			}
			return nil
		})
	}
}

func (in *informer) lastExchange() string {
	all := in.tap.Exchanges()
	if len(all) == 0 {
		return "none"
	}
	last := all[len(all)-1]
	return fmt.Sprintf("%d of %s?%s: %s", last.Status, last.Path, last.Query.Encode(), client.Excerpt(last.Body()))
}

// TestWR04_InformersSeeEveryChangeOnce runs client-go informers against 200 writes per second while one
// apiserver is frozen, resumed and restarted, and checks every response they received.
func TestWR04_InformersSeeEveryChangeOnce(t *testing.T) {
	upstream := upstreamClient(t, cluster.AdminToken)
	w := newInformerGroup(t)
	history := map[resource]*record.Recorder{}
	churn := newChurn(t, w)
	for _, k := range testResources {
		history[k] = record.Start(t, upstream, k.collectionPath("")+"?labelSelector=wave%3D"+w.label)
	}
	for k, rv := range churn.prepare(t, upstream) {
		for _, weir := range plane.Weir.Endpoints {
			awaitMirror(t, mirrorClientAt(t, weir, cluster.AdminToken), k.collectionPath("dry"), rv)
		}
	}
	w.run(t)

	disruption := make(chan error, 1)
	go func() { disruption <- disruptInstanceA(t.Context(), churn.duration()) }()
	rate := churn.run(t, upstream)
	if err := <-disruption; err != nil {
		t.Fatal(err)
	}
	t.Logf("%d writes, %.0f a second", churn.writes.Load(), rate)
	last := churn.finish(t, upstream)
	for k, r := range history {
		if err := r.Await(last[k], time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	for _, in := range w.informers {
		in.verify(t, history[in.kind].History, last[in.kind], w.label)
	}
}

// disruptInstanceA freezes, resumes and restarts instance A, waiting length/5 before each step.
func disruptInstanceA(ctx context.Context, length time.Duration) error {
	steps := []func() error{
		plane.A.Process().Stop,
		plane.A.Process().Continue,
		func() error { return plane.A.Restart(ctx) },
	}
	for i, step := range steps {
		timer := time.NewTimer(length / 5)
		select {
		case <-timer.C:
		case <-ctx.Done():
			return plane.A.Process().Continue()
		}
		if err := step(); err != nil {
			return fmt.Errorf("disruption %d: %w", i, err)
		}
	}
	return nil
}

// verify checks the informer's store and all its responses against the recorded history.
func (in *informer) verify(t *testing.T, history *record.History, last uint64, label string) {
	t.Helper()
	want, err := history.Snapshot(in.matches(label), last)
	if err != nil {
		t.Fatal(err)
	}
	wait.Eventually(t, in.name+" equals upstream", time.Minute, func() error { return in.compareStore(want) })
	lists := 0
	for _, e := range in.tap.Exchanges() {
		if e.Status != http.StatusOK {
			if !plane.Weir.Plain {
				t.Errorf("%s: status %d: %s", in.name, e.Status, client.Excerpt(e.Body()))
			}
			continue
		}
		assertMirror(t, in.name, e.Header)
		if e.IsWatch() {
			in.verifyWatch(t, history, e, last, label)
			continue
		}
		if e.Query.Get("resourceVersionMatch") != "Exact" { // Exact lists come from the inconsistency detector
			lists++
		}
		list := parseList(t, e.Body())
		var items [][]byte
		for _, item := range list.Items {
			items = append(items, item)
		}
		reportViolations(t, in.name, record.CheckList(history, in.matches(label), list.RV(), items))
	}
	if want := map[startMode]int{startWithList: 1}[in.start]; lists != want {
		t.Errorf("%s: %d lists, want %d: unexpected relist", in.name, lists, want)
	}
	assertNotForwarded(t, in.agent)
}

func (in *informer) verifyWatch(t *testing.T, history *record.History, e *client.Exchange, last uint64, label string) {
	t.Helper()
	events, err := e.Events()
	if err != nil && err != io.EOF {
		t.Errorf("%s: %v", in.name, err)
	}
	if len(events) > 0 && events[len(events)-1].Type == "ERROR" {
		t.Errorf("%s: %s", in.name, events[len(events)-1].Line)
		events = events[:len(events)-1]
	}
	w := record.ObservedWatch{Events: events, Initial: e.Query.Get("sendInitialEvents") == "true", After: client.RV(e.Query.Get("resourceVersion"))}
	reportViolations(t, in.name, record.CheckWatch(history, in.matches(label), w))
}

func reportViolations(t testing.TB, clientName string, violations []record.Violation) {
	t.Helper()
	for _, fault := range violations {
		t.Errorf("%s: %s", clientName, fault)
	}
}

func (in *informer) compareStore(want []record.Item) error {
	store := in.shared.GetStore()
	for _, item := range want {
		cached, exists, err := store.GetByKey(item.Key())
		if err != nil || !exists {
			return fmt.Errorf("%s is missing: %v", item.Key(), err)
		}
		object, ok := cached.(metav1.Object)
		if !ok || object.GetResourceVersion() != item.Metadata.ResourceVersion || string(object.GetUID()) != item.Metadata.UID {
			return fmt.Errorf("%s is at %s, want %s", item.Key(), object.GetResourceVersion(), item.Metadata.ResourceVersion)
		}
	}
	if cached := len(store.ListKeys()); cached != len(want) {
		return fmt.Errorf("%d objects, want %d", cached, len(want))
	}
	return nil
}
