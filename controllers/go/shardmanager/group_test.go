// Checks that each mistake in a set-up fails at start with its remedy, and the metrics.

package shardmanager

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"weir.dev/controllers/sharding"
)

var (
	pod    = &corev1.Pod{}
	secret = &corev1.Secret{}
)

// leaseServer answers each method with a status code. The default is a namespace without the Lease.
func leaseServer(t *testing.T, codes map[string]int) *rest.Config {
	all := map[string]int{http.MethodGet: 404, http.MethodPost: 201, http.MethodPatch: 404}
	maps.Copy(all, codes)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.URL.Query().Get("dryRun") != "All" {
			t.Errorf("%s %s changes the Lease", r.Method, r.URL)
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(all[r.Method])
		fmt.Fprint(w, `{"apiVersion":"coordination.k8s.io/v1","kind":"Lease"}`)
	}))
	t.Cleanup(server.Close)
	return &rest.Config{Host: server.URL}
}

func expectRemedy(t *testing.T, err error, remedy string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), remedy) {
		t.Errorf("got %v, want an error with %q", err, remedy)
	}
}

func TestNewNamesTheRemedy(t *testing.T) {
	const grant = "grant get, create and patch on leases"
	for _, c := range []struct {
		name    string
		codes   map[string]int
		options []Option
		remedy  string
	}{
		{"group", map[string]int{"GET": 403}, []Option{Primary(pod)}, grant},
		{"group", map[string]int{"POST": 403}, []Option{Primary(pod)}, grant},
		{"group", map[string]int{"POST": 409, "PATCH": 403}, []Option{Primary(pod)}, "cannot patch the Lease ops/group"},
		{"group", map[string]int{"POST": 404}, []Option{Primary(pod)}, "create the namespace"},
		{"group", map[string]int{"GET": 200}, []Option{Primary(pod)}, "give the group another name"},
		{"My Group", nil, []Option{Primary(pod)}, "use lower-case letters"},
		{"group", nil, []Option{Primary(pod), TimeScale(-1)}, "leave it unset"},
		{"group", nil, []Option{Owned(pod)}, "pass shardmanager.Primary"},
		{"group", nil, []Option{Primary(pod), Owned(pod)}, "declare it once"},
	} {
		_, err := New(leaseServer(t, c.codes), c.name, append(c.options, Namespace("ops"))...)
		expectRemedy(t, err, c.remedy)
	}
}

func newGroup(t *testing.T, options ...Option) *Group {
	g, err := New(leaseServer(t, nil), "group", append(options, Primary(pod), Owned(secret), Namespace("ops"))...)
	if err != nil {
		t.Fatal(err)
	}
	g.startLimit = time.Millisecond
	return g
}

// createCache does the part of manager.New that concerns the group.
func createCache(g *Group, options manager.Options) error {
	options.NewCache = func(*rest.Config, cache.Options) (cache.Cache, error) { return nil, nil }
	_, err := g.Options(options).NewCache(nil, cache.Options{Scheme: scheme.Scheme, Mapper: meta.NewDefaultRESTMapper(nil)})
	return err
}

func TestManagerRefusesWhatBreaksThePromises(t *testing.T) {
	reads := &client.CacheOptions{}
	// controller-runtime has the option since 0.25.
	if option := reflect.ValueOf(reads).Elem().FieldByName("EnableReadYourWritesConsistency"); option.IsValid() {
		option.Set(reflect.ValueOf(new(true)))
		expectRemedy(t, createCache(newGroup(t), manager.Options{Client: client.Options{Cache: reads}}), "turn it off")
	}

	podMetadata := &metav1.PartialObjectMetadata{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}}
	expectRemedy(t, createCache(newGroup(t, Owned(podMetadata)), manager.Options{}), "declare it once")

	type unregistered struct{ corev1.Pod }
	expectRemedy(t, createCache(newGroup(t, Owned(&unregistered{})), manager.Options{}), "add it to the manager's Scheme")
}

func TestStartNamesTheMissingStep(t *testing.T) {
	expectRemedy(t, newGroup(t).Start(t.Context()), "group.Options(options)")
	for remedy, setUp := range map[string]func(*Group){
		"no controller is sharded":          func(*Group) {},
		"add WatchesRawSource":              func(g *Group) { g.Gate(pod, nil) },
		"wrap its reconciler in group.Gate": func(g *Group) { g.Opened(pod) },
		"need a primary kind":               func(g *Group) { g.Gate(secret, nil) },
		"NeedLeaderElection: false":         func(g *Group) { g.Gate(pod, nil); g.Opened(pod) },
	} {
		g := newGroup(t)
		if err := createCache(g, manager.Options{}); err != nil {
			t.Fatal(err)
		}
		setUp(g)
		if err := g.Ready(nil); err != nil {
			t.Errorf("a lone replica is not ready before its start: %v", err)
		}
		expectRemedy(t, g.Start(t.Context()), remedy)
		expectRemedy(t, g.Ready(nil), remedy)
	}
	expectRemedy(t, newGroup(t).Opened(pod).(*opened).WaitForSync(t.Context()), "call mgr.Add(group)")
}

func TestGateDropsRequestsOutsideOpenSlots(t *testing.T) {
	g := newGroup(t)
	if err := createCache(g, manager.Options{}); err != nil {
		t.Fatal(err)
	}
	informer := g.newInformer(nil)(nil, pod, 0, nil)
	if err := informer.GetStore().Add(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "cached", UID: "uid"}}); err != nil {
		t.Fatal(err)
	}
	gate := g.Gate(pod, reconcile.Func(func(_ context.Context, request reconcile.Request) (reconcile.Result, error) {
		return reconcile.Result{}, fmt.Errorf("%v was reconciled", request)
	}))
	for _, name := range []string{"cached", "gone"} {
		if result, err := gate.Reconcile(t.Context(), reconcile.Request{NamespacedName: client.ObjectKey{Name: name}}); err != nil || !result.IsZero() {
			t.Errorf("%s: %v, %v", name, result, err)
		}
	}
}

func TestMetricsShowTheStatus(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(newCollector("g", func() sharding.Status {
		return sharding.Status{Free: 1, Syncing: 2, Open: 3, Draining: 4, Members: 5, Dropped: 6}
	}))
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]float64{}
	for _, family := range families {
		for _, metric := range family.GetMetric() {
			name := family.GetName()
			for _, label := range metric.GetLabel() {
				name += " " + label.GetValue()
			}
			got[name] = metric.GetGauge().GetValue() + metric.GetCounter().GetValue()
		}
	}
	want := map[string]float64{
		"weir_sharding_slots g free": 1, "weir_sharding_slots g syncing": 2, "weir_sharding_slots g open": 3,
		"weir_sharding_slots g draining": 4, "weir_sharding_members g": 5, "weir_sharding_dropped_objects_total g": 6,
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
