// GOAWAY with the default chance.

package ordinary

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// TestOnlyGoClientsGetGoaway: some other libraries lose a request to a GOAWAY. The chance is 1 in 1,000, so 20,000 requests get
// none once in 500 million runs, and 4,000 requests reveal a GOAWAY for all clients in 98 % of runs.
func TestOnlyGoClientsGetGoaway(t *testing.T) {
	weir, err := shared.StartTopology(t.Context(), t.Name(), cluster.Topology{}, []string{"limitranges"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(weir.Kill)
	if !reconnects(t, weir.Endpoint(0), rest.DefaultKubernetesUserAgent(), 20_000) {
		t.Error("client-go got no GOAWAY")
	}
	if reconnects(t, weir.Endpoint(0), "python-httpx/0.28.1", 4_000) {
		t.Error("another library had to reconnect")
	}
}

// reconnects sends cheap requests over HTTP/2, and reports whether they needed a second connection. None of them may fail.
func reconnects(t *testing.T, endpoint client.Endpoint, agent string, maxRequests int) bool {
	var dials atomic.Int64
	api := corev1.NewForConfigOrDie(&rest.Config{
		Host: endpoint.URL, BearerToken: cluster.AdminToken, UserAgent: agent, QPS: -1,
		TLSClientConfig: rest.TLSClientConfig{CAData: endpoint.CA},
		Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
			dials.Add(1)
			return new(net.Dialer).DialContext(ctx, network, address)
		},
	}).RESTClient()
	for range maxRequests {
		list := api.Get().Resource("limitranges").Param("resourceVersion", "0").SetHeader("Accept", "application/json")
		if _, err := list.MaxRetries(0).DoRaw(t.Context()); err != nil {
			t.Fatalf("%s: %v", agent, err)
		}
		if dials.Load() > 1 {
			return true
		}
	}
	return false
}
