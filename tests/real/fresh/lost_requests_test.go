// Tests of cancelled requests.

package fresh

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/modes"
)

// TestDS04_FrozenNodesAreQueriedAgain freezes all shard nodes briefly during many consistent lists. The
// proxies' proof requests are cancelled before the nodes see them. Mirrors must serve again once the nodes
// resume.
func TestDS04_FrozenNodesAreQueriedAgain(t *testing.T) {
	skipInPlainMode(t)
	const (
		lists      = 60 // per proxy
		stoodStill = 1500 * time.Millisecond
	)
	topology := topologies["processes"]
	weir, err := plane.StartTopology(t.Context(), fmt.Sprintf("still-%d", nextID.Add(1)), topology, []string{configMaps.plural})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(weir.Kill)
	assertServedByMirror(t, weir, configMaps)
	for _, node := range weir.Fleet.Nodes {
		if err := node.Pause(); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), stoodStill)
	defer cancel()
	var group sync.WaitGroup
	for _, endpoint := range weir.Endpoints {
		c := weirClient(t, endpoint, "meanwhile")
		for range lists {
			group.Go(func() { _, _ = c.Send(ctx, client.Request{Path: configMaps.collectionPath("")}) }) // the result is irrelevant
		}
	}
	group.Wait()
	<-ctx.Done()
	for _, node := range weir.Fleet.Nodes {
		if err := node.Continue(); err != nil {
			t.Fatal(err)
		}
	}
	assertServedByMirror(t, weir, configMaps)
}

// TestCanceledRequestsDoNotAffectOthers cancels many consistent lists in flight, which also cancels weir's
// requests to its shards and to upstream. Mirrors must keep serving afterwards.
func TestCanceledRequestsDoNotAffectOthers(t *testing.T) {
	skipInPlainMode(t)
	const (
		connections = 20
		cancelers   = 50 // per connection
		waitTimeout = 20 * time.Millisecond
	)
	mirrorEverywhere(t, configMaps, 0)
	seed := modes.Seed()
	for _, f := range deployments {
		var group sync.WaitGroup
		for i := range connections {
			c, random := weirClient(t, f.weir.Endpoint(i), "leaver"), rand.New(rand.NewPCG(seed, uint64(i)))
			c.Get(t, "/version") // establish the connection
			for range cancelers {
				dwellTime := time.Duration(random.Int64N(int64(waitTimeout)))
				group.Go(func() {
					ctx, leave := context.WithTimeout(t.Context(), dwellTime)
					defer leave()
					_, _ = c.Send(ctx, client.Request{Path: configMaps.collectionPath("")}) // the result is irrelevant
				})
			}
		}
		group.Wait()
		assertServedByMirror(t, f.weir, configMaps)
	}
}
