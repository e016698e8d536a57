// The differential test.

package localauth

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"
	rbacv1 "k8s.io/api/rbac/v1"

	"weir.dev/tests/real/internal/modes"
)

const (
	minRounds       = 6
	maxBatchSize    = 400
	callersPerBatch = 8
	// workers is the number of requests in flight.
	workers = 6
)

// family is a kind of caller and request. Its requests are sent in batches, so that the growth of weir's counter
// tells how many of them were allowed locally.
type family struct {
	name       string
	credential func() credential
	request    func() string
	isNode     bool

	sent, permitted, local int
}

// TestNoLocalAllowIsDeniedUpstream sends random requests through weir, and repeats at the apiserver each one that
// weir permitted. Every other response is the apiserver's own. The test runs alone, because its bindings name
// groups that other tests' callers are in.
func TestNoLocalAllowIsDeniedUpstream(t *testing.T) {
	requests := modes.Count(t, "WEIR_REQUESTS", 600, 20_000)
	g := &generator{
		fixture: newFixture(t, shared, namespaces...), Rand: rand.New(rand.NewPCG(modes.Seed(), 0)),
		roles: map[string]bool{}, bindings: map[string]rbacv1.RoleRef{},
	}
	defer func() {
		for path := range g.bindings {
			g.remove(path)
		}
	}()
	g.createFixedObjects()
	p := g.startWeir(g.mirrorsOfAllCollections(), auditNothing)
	families := []*family{
		{name: "RBAC for certificates", credential: g.userCertificate, request: g.anyRead},
		{name: "RBAC for tokens", credential: g.userToken, request: g.anyRead},
		{name: "RBAC for pod-bound tokens", credential: g.podToken, request: g.anyRead},
		{name: "Node without its graph", credential: g.nodeCredential, request: g.kubeletRead, isNode: true},
		{name: "Node with its graph", credential: g.nodeCredential, request: g.referencedRead, isNode: true},
	}
	mixed := &family{name: "Node and RBAC together"}
	// Every third round binds nodes, so a few requests still take several rounds.
	batchSize := min(max(requests/(minRounds*len(families)), callersPerBatch), maxBatchSize)
	for round := 0; round*batchSize*len(families) < requests; round++ {
		g.replaceObjects(round)
		awaitReady := p.sync(namespaces[0])
		for _, f := range families {
			tally := f
			if f.isNode && g.bindsNodes {
				tally = mixed
			}
			batch := drawBatch(p, f, batchSize)
			awaitReady()
			tally.local += p.countLocal(func() { tally.permitted += compare(p, batch) })
			tally.sent += len(batch)
		}
		if t.Failed() {
			t.Fatalf("in round %d of WEIR_SEED=%d; %s", round, modes.Seed(), p.state())
		}
	}
	for _, f := range append(families, mixed) {
		summary := fmt.Sprintf("%s: %d requests, %d permitted, %d of them locally", f.name, f.sent, f.permitted, f.local)
		t.Log(summary)
		if f.local > f.permitted {
			t.Errorf("some local allows were not compared: %s", summary)
		}
		if f.local < f.sent/20 || f.local < f.permitted/2 || f.permitted > f.sent*9/10 {
			t.Errorf("too few local allows or too few denials for a comparison: %s", summary)
		}
	}
	if p.metrics()[crossChecksDenied] > 0 || p.hasInfo("authorizers", "Node,RBAC") != nil {
		t.Errorf("a cross-check disagreed: %s", p.state())
	}
}

type probe struct {
	caller caller
	path   string
}

func drawBatch(p proxy, f *family, size int) []probe {
	callers := make([]caller, callersPerBatch)
	for i := range callers {
		callers[i] = p.caller(f.credential())
	}
	batch := make([]probe, size)
	for i := range batch {
		batch[i] = probe{callers[i%len(callers)], f.request()}
	}
	return batch
}

// compare sends a batch, closes its callers, and returns the number of requests that weir permitted.
func compare(p proxy, batch []probe) int {
	var permitted atomic.Int64
	group, ctx := errgroup.WithContext(p.t.Context())
	group.SetLimit(workers)
	for _, probe := range batch {
		group.Go(func() error {
			got, err := send(ctx, probe.caller.through, probe.path)
			if err != nil || !got.wasPermitted() {
				return err
			}
			permitted.Add(1)
			if got.status == http.StatusTooManyRequests {
				return nil // a full review queue says nothing about the decision
			}
			upstream, err := send(ctx, probe.caller.direct, probe.path)
			if upstream.isRefused() {
				return fmt.Errorf("%s with the %s: weir: %s; apiserver: %d", probe.path, probe.caller.description, got, upstream.status)
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		p.t.Error(err)
	}
	for _, probe := range batch[:callersPerBatch] {
		probe.caller.close()
	}
	return int(permitted.Load())
}
