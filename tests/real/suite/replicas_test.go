// Tests that the suite covers both read paths of a proxy.

package suite

import (
	"net/http"
	"testing"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// TestProxiesReadFromReplicasOrNodesAsConfigured is serial, so the parallel tests find the replicas in place.
func TestProxiesReadFromReplicasOrNodesAsConfigured(t *testing.T) {
	if plane.Weir.Fleet == nil {
		t.Skip("only a proxy of shard nodes has local replicas")
	}
	awaitRecovery(t)
	path := configMaps.collectionPath(createNamespace(t))
	write(t, upstreamClient(t, cluster.AdminToken), http.MethodPost, path, configMaps.object("one", ""))
	for _, proxy := range plane.Weir.Fleet.Proxies {
		c := mirrorClientAt(t, proxy.Endpoint(), cluster.AdminToken)
		for _, resource := range []string{"configmaps", "namespaces"} {
			list := func() { getMirrored(t, c, "/api/v1/"+resource+"?resourceVersion=0") }
			wait.Eventually(t, "a list takes the configured path", waitTimeout, func() error {
				return proxy.CheckReadPath(t.Context(), resource, list)
			})
		}
	}
}
