// Tests of namespace deletion.

package controllers

import (
	"fmt"
	"sync"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"weir.dev/tests/real/internal/wait"
)

const (
	objectsPerKind = 8 // objects per kind in a namespace
	namespaceCount = 12
	finalizer      = "weir.test/held"
)

// TestNamespaceDeletionRemovesContents deletes namespaces with objects of every kind while a writer keeps
// creating more. Reporting a namespace as empty too early would leave unreachable objects.
func TestNamespaceDeletionRemovesContents(t *testing.T) {
	t.Parallel()
	neighbour := newFixture(t)
	neighbour.fill()
	toDelete := make([]*fixture, namespaceCount)
	var working sync.WaitGroup
	for i := range toDelete {
		toDelete[i] = newFixture(t)
		working.Go(toDelete[i].fill)
	}
	working.Wait()
	for _, s := range toDelete {
		working.Go(s.createUntilTerminating)
		s.deleteNamespace()
	}
	working.Wait()
	for _, s := range toDelete {
		wait.Eventually(t, "namespace "+s.name+" is gone", 2*waitTimeout, s.namespaceGone)
		for _, o := range s.remainingObjects() {
			t.Errorf("%s outlived its namespace %s", o.key(), s.name)
		}
	}
	neighbour.assertIntact()
}

// TestNamespaceWaitsForFinalizers checks that a finalizer on a built-in or custom object blocks namespace
// deletion.
func TestNamespaceWaitsForFinalizers(t *testing.T) {
	t.Parallel()
	for _, k := range []kind{configMaps, gauges} {
		t.Run(k.Kind, func(t *testing.T) {
			t.Parallel()
			s := newFixture(t)
			s.fill()
			blocked := s.create(k, "held")
			s.finalize(blocked, `["`+finalizer+`"]`)
			s.deleteNamespace()
			wait.Eventually(t, "all other objects are deleted", waitTimeout, func() error {
				if left := s.remainingObjects(); len(left) != 1 || left[0].GetUID() != blocked.GetUID() {
					return fmt.Errorf("%d objects, want only the one with the finalizer", len(left))
				}
				return nil
			})
			wait.Eventually(t, "the namespace reports remaining finalizers", waitTimeout, s.waitsForFinalizer)
			s.finalize(blocked, "null")
			wait.Eventually(t, "the namespace is gone", waitTimeout, s.namespaceGone)
		})
	}
}

// fill makes objects of every kind.
func (s *fixture) fill() {
	for _, k := range namespacedKinds {
		for i := range objectsPerKind {
			if _, err := s.tryCreate(k, fmt.Sprint("content-", i)); err != nil {
				s.Errorf("create a %s in %s: %v", k.Kind, s.name, err)
			}
		}
	}
}

// createUntilTerminating creates objects until upstream rejects one because the namespace is terminating.
func (s *fixture) createUntilTerminating() {
	for i := 0; ; i++ {
		k := namespacedKinds[i%len(namespacedKinds)]
		_, err := s.tryCreate(k, fmt.Sprint("late-", i))
		if apierrors.IsForbidden(err) || apierrors.IsNotFound(err) {
			return
		}
		if err != nil {
			s.Errorf("create a late %s in %s: %v", k.Kind, s.name, err)
			return
		}
	}
}

func (s *fixture) finalize(o object, finalizers string) {
	s.Helper()
	patch := fmt.Appendf(nil, `{"metadata":{"finalizers":%s}}`, finalizers)
	if _, err := s.resourceClient(s.weir, o.kind).Patch(s.Context(), o.GetName(), types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		s.Fatal(err)
	}
}

func (s *fixture) deleteNamespace() {
	s.Helper()
	if err := s.weir.Resource(namespaces).Delete(s.Context(), s.name, metav1.DeleteOptions{}); err != nil {
		s.Fatal(err)
	}
}

func (s *fixture) namespaceGone() error {
	now, err := s.namespace()
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err == nil {
		err = fmt.Errorf("still exists: %v", now.Object["status"])
	}
	return err
}

func (s *fixture) namespace() (*unstructured.Unstructured, error) {
	return s.upstream.Resource(namespaces).Get(s.Context(), s.name, metav1.GetOptions{})
}

// waitsForFinalizer returns nil if the namespace has the NamespaceFinalizersRemaining condition.
func (s *fixture) waitsForFinalizer() error {
	now, err := s.namespace()
	if err != nil {
		return err
	}
	conditions, _, err := unstructured.NestedSlice(now.Object, "status", "conditions")
	for _, condition := range conditions {
		c, _ := condition.(map[string]any)
		if c["type"] == "NamespaceFinalizersRemaining" && c["status"] == "True" {
			return nil
		}
	}
	return fmt.Errorf("conditions %v: %v", conditions, err)
}

// remainingObjects lists the namespace's objects of all kinds at upstream.
func (s *fixture) remainingObjects() []object {
	var all []object
	for _, k := range namespacedKinds {
		list, err := s.resourceClient(s.upstream, k).List(s.Context(), metav1.ListOptions{})
		if err != nil {
			s.Error(err)
			continue
		}
		for _, item := range list.Items {
			all = append(all, object{k, &item})
		}
	}
	return all
}

// assertIntact asserts that all of the namespace's objects are intact.
func (s *fixture) assertIntact() {
	s.Helper()
	if err := s.compare(); err != nil {
		s.Errorf("in %s: %v", s.name, err)
	}
	assertMirrored(s)
}
