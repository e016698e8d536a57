// Tracking the expected state of a test's objects.

package controllers

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// waitTimeout is the timeout for a controller to act on a known kind. For a new kind, add discoveryInterval, the garbage
// collector's discovery interval.
const (
	waitTimeout       = 3 * time.Minute
	discoveryInterval = 30 * time.Second
)

// namespaceLabel holds the test's namespace name, to identify its cluster-scoped objects.
const namespaceLabel = "weir.test/space"

var nextID atomic.Int64

// object is one that a test made.
type object struct {
	kind
	*unstructured.Unstructured
}

// key identifies an object within a test. Only owners' names are ever reused.
func (o object) key() string { return o.plural + "/" + o.GetName() }

// expectation is an object's expected final state.
type expectation struct {
	object
	survives bool
	owners   []object // expected owners, if it stays
}

// fixture is one test's namespace and the expected final states of its objects.
type fixture struct {
	*testing.T
	name     string
	weir     dynamic.Interface // client for writes, through weir like any other user's
	upstream dynamic.Interface
	kinds    []kind
	expected map[string]expectation
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	s := &fixture{
		T:        t,
		name:     fmt.Sprintf("space-%d", nextID.Add(1)),
		weir:     dial(t, plane.Weir.Endpoint(0)),
		upstream: dial(t, plane.B.Direct()),
		kinds:    append(slices.Clone(namespacedKinds), depots),
		expected: map[string]expectation{},
	}
	namespace := unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "v1", "kind": "Namespace", "metadata": map[string]any{"name": s.name},
	}}
	if _, err := s.upstream.Resource(namespaces).Create(t.Context(), &namespace, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	return s
}

func dial(t testing.TB, endpoint client.Endpoint) dynamic.Interface {
	t.Helper()
	c, err := dynamic.NewForConfig(&rest.Config{
		Host: endpoint.URL, BearerToken: cluster.AdminToken, UserAgent: "weir-suite/" + t.Name(), QPS: -1,
		TLSClientConfig: rest.TLSClientConfig{CAData: endpoint.CA},
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// resourceClient is a kind's collection in the namespace.
func (s *fixture) resourceClient(c dynamic.Interface, k kind) dynamic.ResourceInterface {
	if k.clusterScoped {
		return c.Resource(k.resource())
	}
	return c.Resource(k.resource()).Namespace(s.name)
}

// create creates an object with blockOwnerDeletion references to owners. By default it is expected to stay.
func (s *fixture) create(k kind, name string, owners ...object) object {
	s.Helper()
	o, err := s.tryCreate(k, name, owners...)
	if err != nil {
		s.Fatalf("create %s %s: %v", k.Kind, name, err)
	}
	return o
}

func (s *fixture) tryCreate(k kind, name string, owners ...object) (object, error) {
	u := &unstructured.Unstructured{Object: map[string]any{}}
	if k.content != nil {
		u.Object = runtime.DeepCopyJSON(k.content)
	}
	u.SetGroupVersionKind(k.GroupVersionKind)
	u.SetName(name)
	u.SetLabels(map[string]string{namespaceLabel: s.name})
	if !k.clusterScoped {
		u.SetNamespace(s.name)
	}
	u.SetOwnerReferences(references(owners))
	created, err := s.resourceClient(s.weir, k).Create(s.Context(), u, metav1.CreateOptions{})
	if err != nil {
		return object{}, err
	}
	o := object{k, created}
	s.expectKept(o, owners...)
	return o, nil
}

func references(owners []object) []metav1.OwnerReference {
	var all []metav1.OwnerReference
	for _, owner := range owners {
		blocks := true
		all = append(all, metav1.OwnerReference{
			APIVersion: owner.GetAPIVersion(), Kind: owner.Kind, Name: owner.GetName(), UID: owner.GetUID(), BlockOwnerDeletion: &blocks,
		})
	}
	return all
}

// delete requests a deletion, which the garbage collector may have to complete.
func (s *fixture) delete(o object, policy metav1.DeletionPropagation) {
	s.Helper()
	uid := o.GetUID()
	options := metav1.DeleteOptions{PropagationPolicy: &policy, Preconditions: &metav1.Preconditions{UID: &uid}}
	if err := s.resourceClient(s.weir, o.kind).Delete(s.Context(), o.GetName(), options); err != nil {
		s.Fatalf("delete %s: %v", o.key(), err)
	}
}

func (s *fixture) expectKept(o object, owners ...object) {
	s.expected[o.key()] = expectation{o, true, owners}
}
func (s *fixture) expectDeleted(all ...object) {
	for _, o := range all {
		s.expected[o.key()] = expectation{object: o}
	}
}

// awaitObserved waits until the garbage collector has observed all existing objects of the kinds. It processes each
// kind in order, so once it deletes a probe object with a nonexistent owner it has seen everything earlier.
func (s *fixture) awaitObserved(limit time.Duration, kinds ...kind) {
	s.Helper()
	var probes []object
	for _, k := range kinds {
		absent := object{configMaps, &unstructured.Unstructured{Object: map[string]any{}}}
		absent.SetGroupVersionKind(configMaps.GroupVersionKind)
		absent.SetName("absent")
		absent.SetUID(uuid.NewUUID())
		if k.clusterScoped {
			absent.kind = depots
			absent.SetGroupVersionKind(depots.GroupVersionKind)
		}
		probe := s.create(k, fmt.Sprintf("probe-%d", nextID.Add(1)), absent)
		s.expectDeleted(probe)
		probes = append(probes, probe)
	}
	for _, probe := range probes {
		wait.Eventually(s, "the garbage collector sees "+probe.key()+" in "+s.name, limit, func() error { return s.absent(probe) })
	}
}

// absent returns nil if the object no longer exists at upstream, even if its name was reused.
func (s *fixture) absent(o object) error {
	now, err := s.resourceClient(s.upstream, o.kind).Get(s.Context(), o.GetName(), metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err), err == nil && now.GetUID() != o.GetUID():
		return nil
	case err != nil:
		return err
	}
	return fmt.Errorf("%s still exists: deletionTimestamp %v, finalizers %v", o.key(), now.GetDeletionTimestamp(), now.GetFinalizers())
}

// verify waits until upstream has exactly the expected objects, and checks the deletions that were requested.
func (s *fixture) verify() {
	s.Helper()
	if err := wait.Within(waitTimeout, s.compare); err != nil {
		s.verifyDeletions()
		s.Fatalf("unexpected objects at upstream in %s: %v", s.name, err)
	}
	s.awaitObserved(waitTimeout, s.kinds...)
	if err := s.compare(); err != nil {
		s.Errorf("in %s, after reaching the expected state: %v", s.name, err)
	}
	s.verifyDeletions()
	assertMirrored(s)
}

// compare returns an error if upstream's objects differ from the expected ones.
func (s *fixture) compare() error {
	present := map[types.UID]bool{}
	var wrong []string
	for _, k := range s.kinds {
		list, err := s.resourceClient(s.upstream, k).List(s.Context(), metav1.ListOptions{LabelSelector: namespaceLabel + "=" + s.name})
		if err != nil {
			return err
		}
		for _, item := range list.Items {
			present[item.GetUID()] = true
			if problem := s.mismatch(object{k, &item}); problem != "" {
				wrong = append(wrong, problem)
			}
		}
	}
	for key, f := range s.expected {
		if f.survives && !present[f.GetUID()] {
			wrong = append(wrong, key+" was deleted")
		}
	}
	if slices.Sort(wrong); len(wrong) > 0 {
		return errors.New(strings.Join(wrong, "; "))
	}
	return nil
}

// mismatch describes how an existing object differs from its expected final state, or returns "".
func (s *fixture) mismatch(o object) string {
	f := s.expected[o.key()]
	if !f.survives || f.GetUID() != o.GetUID() {
		return fmt.Sprintf("%s is still there, owned by %v", o.key(), o.GetOwnerReferences())
	}
	var owners, wanted []types.UID
	for _, owner := range o.GetOwnerReferences() {
		owners = append(owners, owner.UID)
	}
	for _, owner := range f.owners {
		wanted = append(wanted, owner.GetUID())
	}
	if !slices.Equal(owners, wanted) || o.GetDeletionTimestamp() != nil {
		return fmt.Sprintf("%s has owners %v, want %v; deleted at %v", o.key(), owners, wanted, o.GetDeletionTimestamp())
	}
	return ""
}
