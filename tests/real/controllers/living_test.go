// Tests of garbage collection with a lagging apiserver.

package controllers

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// ownerGraph is the current ownership graph. Deleted owners and their sole dependents are removed from it.
type ownerGraph struct {
	*fixture
	*rand.Rand
	owners           []object
	dependents       []*dependent
	created, deleted int
}

type dependent struct {
	object
	owners []object
}

// createOwner creates an owner and, immediately after, dependents of other kinds. The collector watches each kind
// separately, so it often sees a dependent first and then checks whether the owner exists.
func (l *ownerGraph) createOwner(k kind, name string) {
	owner := l.create(k, name)
	for range 1 + l.IntN(3) {
		owners := []object{owner}
		if len(l.owners) > 0 && l.IntN(3) == 0 {
			owners = append(owners, l.owners[l.IntN(len(l.owners))])
		}
		l.created++
		child := []kind{configMaps, secrets, roles, gauges, pods}[l.IntN(5)]
		name := fmt.Sprintf("child-%d", l.created)
		l.dependents = append(l.dependents, &dependent{l.create(child, name, owners...), owners})
	}
	l.owners = append(l.owners, owner)
}

// deleteOwner deletes an owner and expects its sole dependents to be collected.
func (l *ownerGraph) deleteOwner(number int, policy metav1.DeletionPropagation) object {
	dead := l.owners[number]
	l.owners = slices.Delete(l.owners, number, number+1)
	l.delete(dead, policy)
	l.expectDeleted(dead)
	l.deleted++
	l.dependents = slices.DeleteFunc(l.dependents, func(d *dependent) bool {
		isDead := func(o object) bool { return o.GetUID() == dead.GetUID() }
		if !slices.ContainsFunc(d.owners, isDead) {
			return false
		}
		if d.owners = slices.DeleteFunc(slices.Clone(d.owners), isDead); len(d.owners) == 0 {
			l.expectDeleted(d.object)
			return true
		}
		l.expectKept(d.object, d.owners...)
		return false
	})
	return dead
}

// step performs one random operation. A recreated owner has the same name but none of its old dependents.
func (l *ownerGraph) step() {
	number := l.IntN(len(l.owners) + 1)
	switch chance := l.IntN(10); {
	case chance < 6 || number == len(l.owners):
		l.created++
		k := []kind{configMaps, gauges, deployments, services, depots}[l.IntN(5)]
		l.createOwner(k, fmt.Sprintf("parent-%d-%s", l.created, l.name))
	case chance < 7:
		l.deleteOwner(number, metav1.DeletePropagationForeground)
	case chance < 9:
		l.deleteOwner(number, metav1.DeletePropagationBackground)
	default:
		dead := l.deleteOwner(number, metav1.DeletePropagationBackground)
		l.createOwner(dead.kind, dead.GetName())
	}
}

// TestDependentsOfLiveOwnersAreNotCollected creates and deletes many owners and dependents while an apiserver that weir
// reads from lags and occasionally freezes. If a mirror reported an acknowledged owner as missing, its
// dependents would be deleted. WEIR_SEED reproduces a run.
func TestDependentsOfLiveOwnersAreNotCollected(t *testing.T) {
	t.Parallel()
	seed := modes.Seed()
	s := newFixture(t)
	s.awaitObserved(waitTimeout+discoveryInterval, s.kinds...)
	s.weir = s.upstream // instance b never lags
	l := &ownerGraph{fixture: s, Rand: rand.New(rand.NewPCG(seed, 1))}
	length := 15 * time.Second
	if modes.IsLong() {
		length = 3 * time.Minute
	}
	ctx, cancel := context.WithTimeout(t.Context(), length+3*time.Minute)
	defer cancel()
	var faultCtx sync.WaitGroup
	faultCtx.Go(func() { lag(ctx, t, rand.New(rand.NewPCG(seed, 2))) })
	const minDeleted = 20
	for end := time.Now().Add(length); ctx.Err() == nil && (time.Now().Before(end) || l.deleted < minDeleted); {
		l.step()
	}
	cancel()
	faultCtx.Wait()
	t.Logf("%d objects of %d lines, %d owners deleted", l.created, len(l.owners)+l.deleted, l.deleted)
	if l.deleted < minDeleted {
		t.Errorf("only %d owners were deleted", l.deleted)
	}
	s.verify()
}

// lag alternates between a random etcd delay for instance A, held for 500 ms, and freezing it briefly.
func lag(ctx context.Context, t testing.TB, random *rand.Rand) {
	defer plane.A.EtcdRelay.Delay(0)
	for ctx.Err() == nil {
		plane.A.EtcdRelay.Delay(time.Duration(random.IntN(100)) * time.Millisecond)
		wait.Sleep(ctx, 500*time.Millisecond)
		if err := plane.A.Process().Stop(); err != nil {
			t.Error(err)
		}
		wait.Sleep(ctx, time.Duration(random.IntN(500))*time.Millisecond)
		if err := plane.A.Process().Continue(); err != nil {
			t.Error(err)
		}
	}
}
