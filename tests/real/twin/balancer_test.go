// A TCP load balancer that checks /readyz.

package twin

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// An instance is down after this many failed checks in a row, as with HAProxy's defaults.
const (
	checkInterval = 2 * time.Second
	checkTimeout  = 2 * time.Second
	checksToFall  = 3
)

// balancer sends new connections to instance A, unless only B is up. So a fault of A hits every client that connected before
// it. Open connections stay where they are.
type balancer struct {
	endpoint client.Endpoint
	relay    *cluster.Relay
	avoidsA  atomic.Bool
}

func startBalancer(p *plane) *balancer {
	relay, err := cluster.NewRelay()
	p.must(err)
	p.t.Cleanup(relay.Close)
	relay.SetTarget(p.A.Relay.Addr())
	b := &balancer{relay: relay, endpoint: client.Endpoint{Name: "balancer", URL: "https://" + relay.Addr(), CA: p.A.Relayed().CA}}
	checkA := p.connect(p.A, cluster.AdminToken)
	failures := 0
	p.background(func(ctx context.Context) {
		repeat(ctx, checkInterval, func() {
			if failures++; isReady(ctx, checkA) {
				failures = 0
			}
			target := p.A
			if failures >= checksToFall && (b.avoidsA.Load() || isReady(ctx, p.admin)) {
				target = p.B
			}
			relay.SetTarget(target.Relay.Addr())
			b.avoidsA.Store(target == p.B)
		})
	})
	return b
}

func isReady(ctx context.Context, instance *client.Client) bool {
	return status(ctx, instance, client.Request{Path: "/readyz"}, checkTimeout) == http.StatusOK
}
