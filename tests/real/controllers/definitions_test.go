// Tests of garbage collection while CRDs change.

package controllers

import (
	"fmt"
	"slices"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/wait"
)

var definitions = schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}

// transientKind is a custom resource whose CRD is repeatedly created and deleted.
var transientKind = kind{
	GroupVersionKind: schema.GroupVersionKind{Group: "passing.weir.test", Version: "v1", Kind: "Float"}, plural: "floats",
}

// TestCRDsAreCreatedAndDeleted creates a CRD while the garbage collector runs, collects some of its objects,
// deletes it, and recreates it with other selectable fields. The collector's informers and their mirrors
// start and stop with the CRD. Objects with a live owner must survive each round.
func TestCRDsAreCreatedAndDeleted(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	k, surviving := transientKind, s.kinds
	for iteration := range 2 {
		s.createCRD(k, iteration)
		s.kinds = append(slices.Clone(surviving), k)
		first, second := s.newFamily(3*iteration, k, configMaps), s.newFamily(3*iteration+1, configMaps, k)
		third := s.newFamily(3*iteration+2, k, k)
		s.awaitObserved(discoveryInterval+waitTimeout, s.kinds...)
		for _, f := range []family{first, second, third} {
			s.expectDeleted(f.owner, f.children[0], f.children[1], f.grandchild)
			s.expectKept(f.shared, f.other)
			s.delete(f.owner, metav1.DeletePropagationBackground)
		}
		s.verify()
		s.deleteCRD(k, first, second, third)
		s.kinds = surviving
		s.verify()
	}
}

// createCRD creates a CRD and waits until both instances serve it.
func (s *fixture) createCRD(k kind, iteration int) {
	s.Helper()
	field := fmt.Sprint("side", iteration)
	definition := map[string]any{
		"apiVersion": definitions.GroupVersion().String(), "kind": "CustomResourceDefinition",
		"metadata": map[string]any{"name": k.plural + "." + k.Group},
		"spec": map[string]any{
			"group": k.Group, "scope": "Namespaced",
			"names": map[string]any{"plural": k.plural, "kind": k.Kind},
			"versions": []any{map[string]any{
				"name": k.Version, "served": true, "storage": true,
				"selectableFields": []any{map[string]any{"jsonPath": ".spec." + field}},
				"schema": map[string]any{"openAPIV3Schema": map[string]any{
					"type": "object", "properties": map[string]any{"spec": map[string]any{
						"type": "object", "properties": map[string]any{field: map[string]any{"type": "string"}},
					}},
				}},
			}},
		},
	}
	u := &unstructured.Unstructured{Object: definition}
	if _, err := s.weir.Resource(definitions).Create(s.Context(), u, metav1.CreateOptions{}); err != nil {
		s.Fatal(err)
	}
	for _, instance := range plane.Instances {
		upstream := dial(s, instance.Direct())
		wait.Eventually(s, instance.Name+" serves "+k.plural, waitTimeout, func() error {
			_, err := s.resourceClient(upstream, k).List(s.Context(), metav1.ListOptions{})
			return err
		})
	}
}

// deleteCRD deletes a CRD, and upstream deletes its objects. Their dependents may or may not be collected,
// because the collector may look up an owner whose kind is already gone, so undefine deletes those first.
func (s *fixture) deleteCRD(k kind, families ...family) {
	s.Helper()
	for _, f := range families {
		for _, o := range []object{f.kept, f.shared} {
			s.delete(o, metav1.DeletePropagationBackground)
			s.expectDeleted(o)
		}
	}
	for _, f := range families {
		if f.other.plural == k.plural {
			s.expectDeleted(f.other)
		}
	}
	name := k.plural + "." + k.Group
	if err := s.weir.Resource(definitions).Delete(s.Context(), name, metav1.DeleteOptions{}); err != nil {
		s.Fatal(err)
	}
	wait.Eventually(s, "the CRD is deleted", waitTimeout, func() error {
		_, err := s.upstream.Resource(definitions).Get(s.Context(), name, metav1.GetOptions{})
		if err == nil {
			return fmt.Errorf("%s still exists", name)
		}
		if apierrors.IsNotFound(err) {
			return nil
		}
		return err
	})
}
