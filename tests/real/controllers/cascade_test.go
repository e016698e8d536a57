// Tests of cascading deletion.

package controllers

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/record"
	"weir.dev/tests/real/internal/wait"
)

// ownerDependentKinds are the owner and dependent kinds under test: built-in and custom, namespaced and cluster-scoped.
var ownerDependentKinds = [][2]kind{
	{configMaps, secrets}, {deployments, replicaSets}, {replicaSets, pods}, {services, roles},
	{configMaps, gauges}, {gauges, configMaps}, {gauges, gauges}, {depots, gauges}, {depots, depots},
}

// family is an owner to be deleted, its dependents, and objects that must survive.
type family struct {
	owner, other object
	children     [2]object // owned by owner only
	grandchild   object    // owned by the first child
	shared, kept object    // owned by both, and by other only
}

func (s *fixture) newFamily(number int, owner, child kind) family {
	named := func(role string) string { return fmt.Sprintf("%s-%d-%s", role, number, s.name) }
	var f family
	f.owner, f.other = s.create(owner, named("owner")), s.create(owner, named("other"))
	for i := range f.children {
		f.children[i] = s.create(child, named(fmt.Sprint("child-", i)), f.owner)
	}
	grandchild := configMaps
	if child.clusterScoped {
		grandchild = depots
	}
	f.grandchild = s.create(grandchild, named("grandchild"), f.children[0])
	f.shared, f.kept = s.create(child, named("shared"), f.owner, f.other), s.create(child, named("kept"), f.other)
	return f
}

// cascade creates a family per pair, waits until the garbage collector has seen them, deletes the owners, and
// checks the outcome.
func cascade(t *testing.T, policy metav1.DeletionPropagation, expect func(*fixture, family)) (*fixture, []family) {
	s := newFixture(t)
	var families []family
	for i, pair := range ownerDependentKinds {
		families = append(families, s.newFamily(i, pair[0], pair[1]))
	}
	s.awaitObserved(waitTimeout+discoveryInterval, s.kinds...)
	for _, f := range families {
		s.expectDeleted(f.owner)
		s.expectKept(f.shared, f.other)
		expect(s, f)
		s.delete(f.owner, policy)
	}
	s.verify()
	return s, families
}

// TestBackgroundDeletion checks that sole dependents are deleted and shared ones lose an owner reference.
func TestBackgroundDeletion(t *testing.T) {
	t.Parallel()
	cascade(t, metav1.DeletePropagationBackground, func(s *fixture, f family) {
		s.expectDeleted(f.children[0], f.children[1], f.grandchild)
	})
}

// TestOrphanDeletion checks that only the owner is deleted.
func TestOrphanDeletion(t *testing.T) {
	t.Parallel()
	cascade(t, metav1.DeletePropagationOrphan, func(s *fixture, f family) {
		s.expectKept(f.children[0])
		s.expectKept(f.children[1])
	})
}

// TestForegroundDeletion also checks that each owner is deleted after its dependents.
func TestForegroundDeletion(t *testing.T) {
	t.Parallel()
	upstream := plane.Upstream(cluster.AdminToken, "weir-suite/"+t.Name())
	t.Cleanup(upstream.Close)
	histories := map[string]*record.Recorder{}
	for _, k := range append(slices.Clone(namespacedKinds), depots) {
		histories[k.plural] = record.Start(t, upstream, k.path())
	}
	_, families := cascade(t, metav1.DeletePropagationForeground, func(s *fixture, f family) {
		s.expectDeleted(f.children[0], f.children[1], f.grandchild)
	})
	deletion := func(o object) (at uint64) {
		wait.Eventually(t, "the recorded history of "+o.key(), waitTimeout, func() error {
			at = deletedAt(histories[o.plural].History, o)
			if at == 0 {
				return errors.New("no deletion recorded")
			}
			return nil
		})
		return at
	}
	for _, f := range families {
		owner, first, second, last := deletion(f.owner), deletion(f.children[0]), deletion(f.children[1]), deletion(f.grandchild)
		if !(last < first && first < owner && second < owner) {
			t.Errorf("%s was deleted at %d, its children at %d and %d, the grandchild at %d", f.owner.key(), owner, first, second, last)
		}
	}
}

// deletedAt is the revision of an object's deletion in a history; 0 when there is none.
func deletedAt(history *record.History, o object) uint64 {
	for _, change := range history.Changes(0, math.MaxInt64) {
		if change.Last != nil && change.Last.Metadata.UID == string(o.GetUID()) {
			return change.RV
		}
	}
	return 0
}
