// Tests of isolation from invalid tokens.

package rights

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// TestPF01_InvalidTokensDoNotAffectOthers sends a new invalid token with each request, so weir
// cannot recognize it before upstream closes a connection because of it. Valid clients read and write
// meanwhile. The test runs serially.
func TestPF01_InvalidTokensDoNotAffectOthers(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	const path = "/api/v1/namespaces/lock/pods/pump"
	var unauthenticatedClients, callers sync.WaitGroup
	var requests atomic.Int64
	strange, wrong := failureReporter{t: t}, failureReporter{t: t}
	for number := range 8 {
		c := weirClient(t, "")
		unauthenticatedClients.Go(func() {
			for iteration := 0; ctx.Err() == nil; iteration++ {
				header := http.Header{"Authorization": {fmt.Sprintf("Bearer wrong-%d-%d", number, iteration)}}
				response, err := c.Send(ctx, client.Request{Path: path, Header: header})
				requests.Add(1)
				if err == nil && response.Status != http.StatusUnauthorized {
					strange.add(fmt.Errorf("%d %s", response.Status, client.Excerpt(response.Body)), "a stranger")
				}
			}
		})
	}
	write := client.Request{
		Method: http.MethodPost, Path: "/api/v1/namespaces/dry/configmaps?dryRun=All", Header: http.Header{"Content-Type": {"application/json"}},
		Body: []byte(`{"apiVersion":"v1","kind":"ConfigMap","metadata":{"generateName":"w-"}}`),
	}
	const rounds = 50
	for range 8 {
		c := weirClient(t, cluster.AdminToken)
		callers.Go(func() {
			for range rounds {
				for _, r := range []client.Request{write, {Path: path}} {
					response, err := c.Send(t.Context(), r)
					if err == nil && response.Status >= http.StatusMultipleChoices {
						err = fmt.Errorf("%d %s", response.Status, client.Excerpt(response.Body))
					}
					wrong.add(err, r.Method+" of a caller")
				}
			}
		})
	}
	callers.Wait()
	cancel()
	unauthenticatedClients.Wait()
	strange.finish()
	wrong.finish()
	if requests.Load() < rounds {
		t.Errorf("only %d requests with invalid tokens were sent", requests.Load())
	}
}
