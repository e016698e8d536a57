// Events that etcd deletes in one revision.

package events

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/fakeevents"
)

const (
	// shortTTL is the shortest with which Events share a lease. The apiserver reuses a lease for a twentieth of it, in whole seconds.
	shortTTL = "20s"
	// fullLease is the most Events that an apiserver attaches to one lease.
	fullLease = 1_000
)

// In etcd's keys, the second namespace sorts before the first.
var expiring = []string{"expiring", "expiring-too"}

// expiringEvent gives the numbers another order than the keys have.
func expiringEvent(n int) *corev1.Event {
	return fakeevents.New(expiring[n%2], fmt.Sprint("job-", n*7%100), n)
}

func TestEventsThatExpireTogetherAllArriveOnceAndInOrder(t *testing.T) {
	direct := admin(t, shared.A.Direct())
	for _, namespace := range expiring {
		createNamespace(t, direct, namespace)
	}
	forms := []form{coreJSON, eventsProtobuf}
	e := &expiry{direct: direct, weirs: admins(t, startWeirs(t, forms...)), forms: forms}

	t.Run("after their time to live", func(t *testing.T) {
		const count = 100
		instance, err := shared.AddInstance(t.Context(), "short-ttl", "--event-ttl", shortTTL)
		must(t, err)
		defer instance.Process().Kill()
		writer := admin(t, instance.Direct())
		e.check(t, count, 2, func() {
			var writes errgroup.Group
			writes.SetLimit(10)
			for n := range count {
				writes.Go(func() error {
					event := expiringEvent(n)
					body, err := json.Marshal(event)
					if err == nil {
						_, err = writer.Write(t.Context(), http.MethodPost, fakeevents.Path(event.Namespace), body)
					}
					return err
				})
			}
			must(t, writes.Wait())
		})
	})
	// Within one second, the apiserver could not fill a lease.
	t.Run("a full lease", func(t *testing.T) {
		store, err := fakeevents.OpenStore(t.Context(), shared)
		must(t, err)
		defer store.Close()
		e.check(t, fullLease, fullLease, func() {
			must(t, store.Fill(t.Context(), fullLease, expiringEvent))
			must(t, store.Expire(t.Context()))
		})
	})
}

type expiry struct {
	direct  *client.Client
	weirs   []*client.Client
	forms   []form
	lasting int // Events so far that outlive the test
}

func (e *expiry) writeLasting(t *testing.T) uint64 {
	e.lasting++
	return write(t, e.direct, http.MethodPost, fakeevents.Path(expiring[0]), fakeevents.New(expiring[0], "lasting", e.lasting))
}

// check watches while count Events are written and expire, of which at least together share a revision.
func (e *expiry) check(t *testing.T, count, together int, writeExpiring func()) {
	from := e.writeLasting(t)
	direct := map[form]*watch{}
	var mirrored []*watch
	for _, f := range e.forms {
		path := fmt.Sprint(f.path(""), "?watch=1&resourceVersion=", from)
		direct[f] = openWatch(t, e.direct, f, path)
		for _, weir := range e.weirs {
			awaitMirror(t, weir, f, from)
			mirrored = append(mirrored, openMirroredWatch(t, weir, f, path))
		}
	}
	expectSameChanges := func(take func(*watch) []change) (changes []change) {
		wanted := map[form][]change{}
		for f, w := range direct {
			changes = take(w)
			wanted[f] = changes
		}
		for _, w := range mirrored {
			w.expect(t, wanted[w.form])
		}
		return changes
	}

	// No later write tells weir that the last revision is complete.
	writeExpiring()
	changes := expectSameChanges(func(w *watch) []change { return w.takeDeletions(t, count, from) })
	if most := largestRevision(changes); most < together {
		t.Errorf("no revision has more than %d changes, want %d", most, together)
	}
	for _, f := range e.forms {
		if left := countItems(t, f, expectSameList(t, e.direct, e.weirs, f, f.path(expiring[0]))); left != e.lasting {
			t.Errorf("%d Events are left, want %d", left, e.lasting)
		}
	}

	// A repeated deletion would come before this Event.
	next := e.writeLasting(t)
	expectSameChanges(func(w *watch) []change { return w.takeUntil(t, func(c change) bool { return c.revision == next }) })
}

// largestRevision returns the most changes that share a revision.
func largestRevision(changes []change) (most int) {
	counts := map[uint64]int{}
	for _, c := range changes {
		counts[c.revision]++
		most = max(most, counts[c.revision])
	}
	return most
}
