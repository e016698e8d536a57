// A manager at an apiserver in memory, in a group whose other member holds the upper half of the slots.

package shardmanager

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/log"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"weir.dev/controllers/sharding"
)

const (
	ours   = 1   // a slot of the member under test
	theirs = 200 // a slot of the other member
)

var kindsByResource = map[string]string{"pods": "Pod", "secrets": "Secret", "configmaps": "ConfigMap"}

func init() {
	log.SetLogger(klog.Logger{})
	klog.SetSlogLogger(slog.New(slog.DiscardHandler))
}

// rig has Pods as the primary kind, Secrets as owned, and ConfigMaps undeclared.
type rig struct {
	t       *testing.T
	group   *Group
	manager manager.Manager
	stop    context.CancelFunc
	result  chan error
	// isOverloaded gives a forbidden request 503 in place of 403.
	isOverloaded   atomic.Bool
	pausesWatches  atomic.Bool
	pausesMetadata atomic.Bool
	// beforeGet runs once, when the next get of a Pod has arrived.
	beforeGet atomic.Pointer[func()]

	mu        sync.Mutex
	lease     coordinationv1.Lease
	beats     int                             // of the other member, which renews before each get
	wake      string                          // the end of its next heartbeat
	patches   []string                        // of the Lease, if they were applied
	writes    []*metav1.PartialObjectMetadata // a write's revision is its position, from 1
	forbidden string                          // "list pods", for example
	requests  []string                        // like forbidden
	elections int                             // attempts, which another sharded replica wins
	seen      map[string][]string             // the names that each reconciler was called with
}

// newRig makes the changes to the options that the group returns.
func newRig(t *testing.T, options manager.Options, changes ...func(*manager.Options)) *rig {
	return newRigWith(t, nil, options, changes...)
}

// newRigWith also gives the group further options.
func newRigWith(t *testing.T, declared []Option, options manager.Options, changes ...func(*manager.Options)) *rig {
	r := &rig{t: t, result: make(chan error, 1), seen: map[string][]string{}}
	r.lease.APIVersion, r.lease.Kind, r.lease.UID = "coordination.k8s.io/v1", "Lease", "lease"
	r.lease.Annotations = map[string]string{"weir.dev/slots": `{"version":1,"generation":1,"members":{"other":{"slots":"128-255"}}}`}
	r.put("ConfigMap", "first", ours)
	server := httptest.NewServer(r)
	t.Cleanup(server.Close)
	config := &rest.Config{Host: server.URL, QPS: -1}
	var err error
	r.group, err = New(config, "group", append(declared, Primary(pod), Owned(secret), Namespace("ops"))...)
	r.must(err)
	options.Metrics.BindAddress = "0"
	options.Controller.SkipNameValidation = new(true)
	options.LeaderElectionID, options.LeaderElectionNamespace = cmp.Or(options.LeaderElectionID, "leader"), "ops"
	options.MapperProvider = func(*rest.Config, *http.Client) (meta.RESTMapper, error) {
		mapper := meta.NewDefaultRESTMapper(nil)
		for _, kind := range kindsByResource {
			mapper.Add(corev1.SchemeGroupVersion.WithKind(kind), meta.RESTScopeNamespace)
		}
		return mapper, nil
	}
	options = r.group.Options(options)
	for _, change := range changes {
		change(&options)
	}
	r.manager, err = manager.New(config, options)
	r.must(err)
	return r
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// put writes an object with a new uid in the slot.
func (r *rig) put(kind, name string, slot uint8, owners ...metav1.OwnerReference) metav1.OwnerReference {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := &metav1.PartialObjectMetadata{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: kind}}
	o.Namespace, o.Name, o.ResourceVersion, o.OwnerReferences = "ops", name, strconv.Itoa(len(r.writes)+1), owners
	for i := 0; o.UID == "" || sharding.SlotOf(o.UID) != slot; i++ {
		o.UID = types.UID(fmt.Sprint(i, "-uid-", o.ResourceVersion))
	}
	r.writes = append(r.writes, o)
	return metav1.OwnerReference{APIVersion: "v1", Kind: kind, Name: name, UID: o.UID, Controller: new(true)}
}

// remove deletes an object. Its last write has a deletionTimestamp.
func (r *rig) remove(kind, name string) {
	r.edit(kind, name, func(o *metav1.PartialObjectMetadata) { o.DeletionTimestamp = new(metav1.Now()) })
}

func (r *rig) edit(kind, name string, change func(*metav1.PartialObjectMetadata)) {
	objects, _ := r.current(kind)
	o := objects[slices.IndexFunc(objects, func(o *metav1.PartialObjectMetadata) bool { return o.Name == name })].DeepCopy()
	r.mu.Lock()
	defer r.mu.Unlock()
	change(o)
	o.ResourceVersion = strconv.Itoa(len(r.writes) + 1)
	r.writes = append(r.writes, o)
}

func (r *rig) label(kind, name, key string) {
	r.edit(kind, name, func(o *metav1.PartialObjectMetadata) { o.Labels = map[string]string{key: "true"} })
}

func (r *rig) forbid(action string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forbidden = action
}

// isSelected applies the selectors of a query. An object's field "type" is its label "type".
func isSelected(o *metav1.PartialObjectMetadata, query url.Values) bool {
	byLabel, _ := labels.Parse(query.Get("labelSelector"))
	values := fields.Set{"metadata.name": o.Name, "metadata.namespace": o.Namespace, "type": o.Labels["type"]}
	return byLabel.Matches(labels.Set(o.Labels)) && fields.ParseSelectorOrDie(query.Get("fieldSelector")).Matches(values)
}

// since returns the writes of a kind after the revision, and the latest revision.
func (r *rig) since(kind string, revision int) (writes []*metav1.PartialObjectMetadata, latest int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	writes = slices.DeleteFunc(slices.Clone(r.writes[revision:]), func(o *metav1.PartialObjectMetadata) bool { return o.Kind != kind })
	return writes, len(r.writes)
}

// current returns the objects of a kind, and the latest revision.
func (r *rig) current(kind string) (objects []*metav1.PartialObjectMetadata, latest int) {
	writes, latest := r.since(kind, 0)
	for _, o := range writes {
		objects = slices.DeleteFunc(objects, func(old *metav1.PartialObjectMetadata) bool { return old.Name == o.Name })
		if o.DeletionTimestamp == nil {
			objects = append(objects, o)
		}
	}
	return objects, latest
}

// otherLeaves frees the slots of the other member.
func (r *rig) otherLeaves() {
	r.mu.Lock()
	defer r.mu.Unlock()
	other := regexp.MustCompile(`"other":\{.*?\}`)
	r.lease.Annotations["weir.dev/slots"] = other.ReplaceAllString(r.lease.Annotations["weir.dev/slots"], `"other":{"slots":"","leaving":true}`)
}

// otherTakesAll replaces the Lease with one in which the other member has every slot.
func (r *rig) otherTakesAll() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lease.UID += "-again"
	r.lease.Annotations = map[string]string{"weir.dev/slots": `{"version":1,"generation":1,"members":{"other":{"slots":"0-255"}}}`}
}

func (r *rig) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	send := func(value any) { _ = json.NewEncoder(w).Encode(value) }
	path := strings.Replace(strings.TrimPrefix(request.URL.Path, "/api/v1/"), "namespaces/ops/", "", 1)
	resource, name, _ := strings.Cut(path, "/")
	kind, query := kindsByResource[resource], request.URL.Query()
	if kind == "Pod" && name != "" {
		if step := r.beforeGet.Swap(nil); step != nil {
			(*step)()
		}
	}
	objects, revision := r.current(kind)
	switch {
	case strings.HasSuffix(path, "/leases/group"):
		if lease := r.serveLease(request); lease != nil {
			send(lease)
		} else {
			w.WriteHeader(http.StatusUnprocessableEntity)
		}
	case strings.HasSuffix(path, "/leases") && query.Has("dryRun"):
		send(metav1.TypeMeta{APIVersion: "coordination.k8s.io/v1", Kind: "Lease"})
	case strings.HasSuffix(path, "/leases/leader"):
		r.mu.Lock()
		defer r.mu.Unlock()
		r.elections++
		send(coordinationv1.Lease{TypeMeta: r.lease.TypeMeta, Spec: coordinationv1.LeaseSpec{
			HolderIdentity: new("other_weir.dev/group/15"), LeaseDurationSeconds: new(int32(45)), RenewTime: new(metav1.NowMicro()),
		}})
	case kind == "" || query.Has("sendInitialEvents"):
		w.WriteHeader(http.StatusBadRequest)
	case !r.allows(resource, name, request):
		if r.isOverloaded.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		} else {
			w.WriteHeader(http.StatusForbidden)
		}
	case name != "":
		if i := slices.IndexFunc(objects, func(o *metav1.PartialObjectMetadata) bool { return o.Name == name }); i >= 0 {
			send(objects[i])
		} else {
			w.WriteHeader(http.StatusNotFound)
		}
	case query.Has("watch"):
		revision, _ = strconv.Atoi(query.Get("resourceVersion"))
		wait.UntilWithContext(request.Context(), func(context.Context) {
			isMetadata := strings.Contains(request.Header.Get("Accept"), "PartialObjectMetadata")
			if r.pausesWatches.Load() || isMetadata && r.pausesMetadata.Load() {
				return
			}
			objects, revision = r.since(kind, revision)
			for _, o := range objects {
				change := watch.Added
				if o.DeletionTimestamp != nil || !isSelected(o, query) {
					change = watch.Deleted
				}
				send(map[string]any{"type": change, "object": o})
			}
			w.(http.Flusher).Flush()
		}, 20*time.Millisecond)
	default:
		objects = slices.DeleteFunc(objects, func(o *metav1.PartialObjectMetadata) bool { return !isSelected(o, query) })
		send(map[string]any{"apiVersion": "v1", "kind": kind + "List", "metadata": metav1.ListMeta{ResourceVersion: strconv.Itoa(revision)}, "items": objects})
	}
}

func (r *rig) allows(resource, name string, request *http.Request) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	query, action := request.URL.Query(), "list "+resource
	if name != "" {
		action = "get " + resource
	} else if query.Has("watch") {
		action = "watch " + resource
	}
	r.requests = append(r.requests, action)
	return action != r.forbidden
}

// serveLease returns nil if a test of the patch fails.
func (r *rig) serveLease(request *http.Request) *coordinationv1.Lease {
	body, _ := io.ReadAll(request.Body)
	r.mu.Lock()
	defer r.mu.Unlock()
	if request.Method == http.MethodGet {
		r.beats++
		r.lease.Annotations["heartbeat.weir.dev/other"] = strconv.Itoa(r.beats) + r.wake
		// The count of wakes stays.
		if fields := strings.Fields(r.wake); len(fields) > 0 {
			r.wake = " " + fields[0]
		}
	}
	if request.Method == http.MethodPatch {
		stored, _ := json.Marshal(r.lease)
		patch, err := jsonpatch.DecodePatch(body)
		if err == nil {
			stored, err = patch.Apply(stored)
		}
		if errors.Is(err, jsonpatch.ErrTestFailed) {
			return nil
		}
		r.patches = append(r.patches, string(body))
		r.lease = coordinationv1.Lease{}
		if err != nil || json.Unmarshal(stored, &r.lease) != nil {
			r.t.Errorf("cannot apply %s: %v", body, err)
		}
	}
	return r.lease.DeepCopy()
}

func (r *rig) hasRequested(action string) bool { return r.countRequests(action) > 0 }

func (r *rig) countRequests(action string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(slices.DeleteFunc(slices.Clone(r.requests), func(other string) bool { return other != action }))
}

func (r *rig) pods() *builder.Builder {
	return builder.ControllerManagedBy(r.manager).For(&corev1.Pod{})
}

func (r *rig) complete(b *builder.Builder, reconciler reconcile.Reconciler) {
	r.t.Helper()
	r.must(r.group.Complete(r.manager, b, pod, reconciler))
}

// recorder returns a reconciler that records its requests under the label, after the steps.
func (r *rig) recorder(label string, steps ...func(context.Context, reconcile.Request)) reconcile.Reconciler {
	return reconcile.Func(func(ctx context.Context, request reconcile.Request) (reconcile.Result, error) {
		for _, step := range steps {
			step(ctx, request)
		}
		r.record(label, request.Name)
		return reconcile.Result{}, nil
	})
}

func (r *rig) record(label, name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.seen[label] = append(r.seen[label], name)
}

func (r *rig) recorded(label string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.seen[label])
}

func (r *rig) start() {
	ctx, stop := context.WithCancel(context.Background())
	r.stop = stop
	done := make(chan struct{})
	go func() {
		defer close(done)
		r.result <- r.manager.Start(ctx)
	}()
	r.t.Cleanup(func() {
		stop()
		<-done
	})
}

func (r *rig) await(description string, condition func() bool) {
	r.t.Helper()
	err := wait.PollUntilContextTimeout(r.t.Context(), 10*time.Millisecond, time.Minute, true, func(context.Context) (bool, error) {
		return condition() || len(r.result) > 0, nil
	})
	if err == nil && !condition() {
		err = fmt.Errorf("the manager returned %v", <-r.result)
	}
	if err != nil {
		r.t.Fatalf("waiting for %s: %v", description, err)
	}
}

func (r *rig) awaitSeen(label string, names ...string) {
	r.t.Helper()
	for _, name := range names {
		r.await(label+" to reconcile "+name, func() bool { return slices.Contains(r.recorded(label), name) })
	}
}

// ended returns the manager's result, and checks that the member is neither in the table nor ready.
func (r *rig) ended() error {
	r.t.Helper()
	r.await("the manager to return", func() bool { return len(r.result) > 0 })
	r.mu.Lock()
	defer r.mu.Unlock()
	if table := r.lease.Annotations["weir.dev/slots"]; strings.Contains(table, r.group.Member().Name()) || r.group.Ready(nil) == nil {
		r.t.Errorf("the member has stayed in %s", table)
	}
	return <-r.result
}

// neverJoined fails if the table was ever changed.
func (r *rig) neverJoined() {
	r.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if table := r.lease.Annotations["weir.dev/slots"]; !strings.Contains(table, `"generation":1,`) {
		r.t.Errorf("the table has become %s", table)
	}
}

func (r *rig) isCachedWhole(kind string) bool {
	gvk := corev1.SchemeGroupVersion.WithKind(kind)
	return r.group.isWhole(r.group.kinds[gvk.GroupKind()], form{gvk: gvk})
}

func isClosed(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}

func key(name string) client.ObjectKey { return client.ObjectKey{Namespace: "ops", Name: name} }

// listed returns the sorted names of a list through the manager's client, or the error.
func (r *rig) listed(ctx context.Context, list client.ObjectList, options ...client.ListOption) string {
	if err := r.manager.GetClient().List(ctx, list, options...); err != nil {
		return err.Error()
	}
	var names []string
	items, _ := meta.ExtractList(list)
	for _, item := range items {
		names = append(names, item.(client.Object).GetName())
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}
