package outages

import (
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// Etcd is restored, and the new history passes the old one's revision before weir reconnects. The old history ends with a
// deletion, which the new one does not contradict, so only a comparison of all objects shows the difference.
func TestOutageRestoreOvertakesLargeMirror(t *testing.T) {
	const size = 1010 // above the 1,000 objects that are compared to prove a single list fresh
	r := newFixture(t, cluster.Options{SingleAPIServer: true})
	r.fill(nodes, size)
	r.create(secrets, "counter")
	r.must(r.plane.Backup(t.Context()))
	r.start(nodes)
	group := r.startInformers(1, nodes)
	r.create(nodes, "lost")
	r.create(nodes, "deleted")
	r.await("informers see the old history", waitTimeout, func(w *weir) error { return group[w].contain("deleted") })
	r.write(http.MethodDelete, nodes.path()+"/deleted", nil)
	old := r.listUpstream(nodes)
	r.await("informers see the end of the old history", waitTimeout, func(w *weir) error { return group[w].containExactly(old.names) })

	r.plane.A.Relay.Refuse(true)
	r.cut()
	oldEnd := r.listUpstream(nodes).RV()
	r.must(r.plane.Restore(t.Context()))
	r.connect()
	r.create(nodes, "new")
	for count := 0; r.write(http.MethodPatch, secrets.path()+"/counter", annotation(count)) <= oldEnd+20; count++ {
	}
	r.keepBusy(nodes) // events carry the mirror to the apiserver's revision, which would prove it fresh
	want := r.listUpstream(nodes).names
	r.plane.A.Relay.Refuse(false)

	r.check("no consistent list shows the old history", func(w *weir) error { return r.expectOnlyExactLists(w, want) })
	r.await("informers and cached lists show the new history", waitTimeout, func(w *weir) error {
		result, err := list(t.Context(), w.client, nodes.path()+cached)
		if err != nil {
			return err
		}
		return errors.Join(mirror.checkHeader(result.header), sameNames(result.names, want), group[w].containExactly(want))
	})
}

func (r *fixture) listUpstream(res resource) listing {
	r.t.Helper()
	result, err := list(r.t.Context(), r.upstream, res.path()+consistent)
	r.must(err)
	return result
}

// expectOnlyExactLists repeats a consistent list of the nodes until the mirror has answered ten. A request may fail or pass
// through meanwhile, but each list must be right.
func (r *fixture) expectOnlyExactLists(w *weir, want []string) error {
	const wanted = 10
	var failure error
	deadline := time.Now().Add(recovery)
	for mirrored := 0; mirrored < wanted; wait.Sleep(r.t.Context(), pollInterval) {
		if time.Now().After(deadline) {
			return fmt.Errorf("the mirror answered %d of %d lists within %s: %w", mirrored, wanted, recovery, failure)
		}
		result, err := list(r.t.Context(), w.client, nodes.path()+consistent)
		if err != nil {
			failure = err
			continue
		}
		if err := sameNames(result.names, want); err != nil {
			return fmt.Errorf("answered by %q: %w", result.header.Get(client.AnsweredByHeader), err)
		}
		if failure = mirror.checkHeader(result.header); failure == nil {
			mirrored++
		}
	}
	return nil
}
