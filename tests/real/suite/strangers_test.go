// Tests of isolation from unauthenticated clients.

package suite

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// TestPF01_UnauthenticatedClientsDoNotAffectOthers sends unauthenticated requests while other clients read and write.
// After responding to an unauthenticated client, upstream sends GOAWAY on a connection that may have other
// requests in flight. The unprocessed ones must be retried, and none may execute twice. Like all tests with
// unauthenticated clients it runs serially, because a bug here would fail other tests too.
func TestPF01_UnauthenticatedClientsDoNotAffectOthers(t *testing.T) {
	const writes, limit = 50, 20 * time.Second
	ns := createNamespace(t)
	upstream := upstreamClient(t, cluster.AdminToken)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var unauthenticatedClients sync.WaitGroup
	for _, token := range []string{"", "wrong"} {
		c := weirClient(t, token)
		unauthenticatedClients.Go(func() {
			for ctx.Err() == nil {
				_, _ = c.Send(ctx, client.Request{Path: "/api/v1/namespaces/lock/pods/pump"}) // other tests check this response
			}
		})
	}
	var callers sync.WaitGroup
	for range 3 {
		c := weirClient(t, cluster.AdminToken)
		callers.Go(func() {
			for range writes {
				expectStatusWithin(t, c, limit, client.Request{
					Method: http.MethodPost, Path: configMaps.collectionPath(ns), Header: http.Header{"Content-Type": {"application/json"}},
					Body: []byte(`{"apiVersion":"v1","kind":"ConfigMap","metadata":{"generateName":"w-"}}`),
				}, http.StatusCreated)
				expectStatusWithin(t, c, limit, client.Request{Path: "/api/v1/namespaces/lock/pods/pump"}, http.StatusOK)
			}
		})
	}
	callers.Wait()
	cancel()
	unauthenticatedClients.Wait()
	if created := len(parseList(t, upstream.Get(t, configMaps.collectionPath(ns)).Body).Items); created != 3*writes {
		t.Errorf("%d objects were made by %d creations", created, 3*writes)
	}
}

// expectStatusWithin sends a request and expects status want within the limit.
func expectStatusWithin(t *testing.T, c *client.Client, limit time.Duration, r client.Request, want int) {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	response, err := c.Send(ctx, r)
	if err == nil && response.Status != want {
		err = fmt.Errorf("%d %s", response.Status, client.Excerpt(response.Body))
	}
	if err != nil {
		t.Errorf("%s %s: %v", r.Method, r.Path, err)
	}
}
