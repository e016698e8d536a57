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

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/wait"
)

// patience is the timeout for a controller to act on a known kind. For a new kind, add looks, the garbage
// collector's discovery interval.
const (
	patience = time.Minute
	looks    = 30 * time.Second
)

// spaceLabel holds the test's namespace name, to identify its cluster-scoped objects.
const spaceLabel = "weir.test/space"

var serial atomic.Int64

// object is one that a test made.
type object struct {
	kind
	*unstructured.Unstructured
}

// key identifies an object within a test. Only owners' names are ever reused.
func (o object) key() string { return o.plural + "/" + o.GetName() }

// fate is an object's expected final state.
type fate struct {
	object
	stays  bool
	owners []object // expected owners, if it stays
}

// space is one test's namespace and the expected fates of its objects.
type space struct {
	*testing.T
	name  string
	weir  dynamic.Interface // client for writes, through weir like any other user's
	truth dynamic.Interface
	kinds []kind
	fates map[string]fate
}

func newSpace(t *testing.T) *space {
	t.Helper()
	s := &space{
		T:     t,
		name:  fmt.Sprintf("space-%d", serial.Add(1)),
		weir:  dial(t, plane.Weir.Endpoint(0)),
		truth: dial(t, plane.B.Direct()),
		kinds: append(slices.Clone(inNamespaces), depots),
		fates: map[string]fate{},
	}
	namespace := unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "v1", "kind": "Namespace", "metadata": map[string]any{"name": s.name},
	}}
	if _, err := s.truth.Resource(namespaces).Create(t.Context(), &namespace, metav1.CreateOptions{}); err != nil {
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

// of is a kind's collection in the space.
func (s *space) of(c dynamic.Interface, k kind) dynamic.ResourceInterface {
	if k.cluster {
		return c.Resource(k.resource())
	}
	return c.Resource(k.resource()).Namespace(s.name)
}

// create creates an object with blockOwnerDeletion references to owners. By default it is expected to stay.
func (s *space) create(k kind, name string, owners ...object) object {
	s.Helper()
	o, err := s.attempt(k, name, owners...)
	if err != nil {
		s.Fatalf("create %s %s: %v", k.Kind, name, err)
	}
	return o
}

func (s *space) attempt(k kind, name string, owners ...object) (object, error) {
	u := &unstructured.Unstructured{Object: map[string]any{}}
	if k.content != nil {
		u.Object = runtime.DeepCopyJSON(k.content)
	}
	u.SetGroupVersionKind(k.GroupVersionKind)
	u.SetName(name)
	u.SetLabels(map[string]string{spaceLabel: s.name})
	if !k.cluster {
		u.SetNamespace(s.name)
	}
	u.SetOwnerReferences(references(owners))
	made, err := s.of(s.weir, k).Create(s.Context(), u, metav1.CreateOptions{})
	if err != nil {
		return object{}, err
	}
	o := object{k, made}
	s.stays(o, owners...)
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
func (s *space) delete(o object, how metav1.DeletionPropagation) {
	s.Helper()
	uid := o.GetUID()
	options := metav1.DeleteOptions{PropagationPolicy: &how, Preconditions: &metav1.Preconditions{UID: &uid}}
	if err := s.of(s.weir, o.kind).Delete(s.Context(), o.GetName(), options); err != nil {
		s.Fatalf("delete %s: %v", o.key(), err)
	}
}

func (s *space) stays(o object, owners ...object) { s.fates[o.key()] = fate{o, true, owners} }
func (s *space) goes(all ...object) {
	for _, o := range all {
		s.fates[o.key()] = fate{object: o}
	}
}

// seen waits until the garbage collector has observed all existing objects of the kinds. It processes each
// kind in order, so once it deletes a probe object with a nonexistent owner it has seen everything earlier.
func (s *space) seen(limit time.Duration, kinds ...kind) {
	s.Helper()
	var probes []object
	for _, k := range kinds {
		absent := object{configMaps, &unstructured.Unstructured{Object: map[string]any{}}}
		absent.SetGroupVersionKind(configMaps.GroupVersionKind)
		absent.SetName("absent")
		absent.SetUID(uuid.NewUUID())
		if k.cluster {
			absent.kind = depots
			absent.SetGroupVersionKind(depots.GroupVersionKind)
		}
		probe := s.create(k, fmt.Sprintf("probe-%d", serial.Add(1)), absent)
		s.goes(probe)
		probes = append(probes, probe)
	}
	for _, probe := range probes {
		wait.Eventually(s, "the garbage collector sees "+probe.key()+" in "+s.name, limit, func() error { return s.absent(probe) })
	}
}

// absent returns nil if the object no longer exists at upstream, even if its name was reused.
func (s *space) absent(o object) error {
	now, err := s.of(s.truth, o.kind).Get(s.Context(), o.GetName(), metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err), err == nil && now.GetUID() != o.GetUID():
		return nil
	case err != nil:
		return err
	}
	return fmt.Errorf("%s is there: deleted at %v, finalizers %v", o.key(), now.GetDeletionTimestamp(), now.GetFinalizers())
}

// judge waits until upstream has exactly the expected objects, and checks the deletions that were requested.
func (s *space) judge() {
	s.Helper()
	if err := wait.Within(patience, s.compare); err != nil {
		s.judgeDeletions()
		s.Fatalf("upstream holds not what it has to in %s: %v", s.name, err)
	}
	s.seen(patience, s.kinds...)
	if err := s.compare(); err != nil {
		s.Errorf("in %s, after it was right: %v", s.name, err)
	}
	s.judgeDeletions()
	assertMirrored(s)
}

// compare returns an error if upstream's objects differ from the expected ones.
func (s *space) compare() error {
	held := map[types.UID]bool{}
	var wrong []string
	for _, k := range s.kinds {
		list, err := s.of(s.truth, k).List(s.Context(), metav1.ListOptions{LabelSelector: spaceLabel + "=" + s.name})
		if err != nil {
			return err
		}
		for _, item := range list.Items {
			held[item.GetUID()] = true
			if fault := s.fault(object{k, &item}); fault != "" {
				wrong = append(wrong, fault)
			}
		}
	}
	for key, f := range s.fates {
		if f.stays && !held[f.GetUID()] {
			wrong = append(wrong, key+" was deleted")
		}
	}
	if slices.Sort(wrong); len(wrong) > 0 {
		return errors.New(strings.Join(wrong, "; "))
	}
	return nil
}

// fault describes how an existing object differs from its expected fate, or returns "".
func (s *space) fault(o object) string {
	f := s.fates[o.key()]
	if !f.stays || f.GetUID() != o.GetUID() {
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
