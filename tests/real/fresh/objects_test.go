// Helpers for objects and clients.

package fresh

import (
	"context"
	"fmt"
	"net/http"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// resource is a namespaced kind whose objects need nothing but a name.
type resource struct {
	name       string
	apiVersion string
	root       string // API path prefix
	plural     string
}

var (
	configMaps      = resource{"ConfigMap", "v1", "/api/v1", "configmaps"}
	serviceAccounts = resource{"ServiceAccount", "v1", "/api/v1", "serviceaccounts"}
	limitRanges     = resource{"LimitRange", "v1", "/api/v1", "limitranges"}
	gauges          = resource{"Gauge", "metering.weir.test/v1", "/apis/metering.weir.test/v1", "gauges"}
)

// collectionPath returns the collection path for a namespace, or for all namespaces if it is empty.
func (k resource) collectionPath(namespace string) string {
	return client.CollectionPath(k.root, namespace, k.plural)
}

// object returns a manifest, also usable as a merge patch, with a "version" label.
func (k resource) object(name string, version int) []byte {
	return fmt.Appendf(nil, `{"apiVersion":%q,"kind":%q,"metadata":{"name":%q,"labels":{"version":"v%d"}}}`,
		k.apiVersion, k.name, name, version)
}

// createNamespace makes a namespace for one test.
func createNamespace(t testing.TB, role string) string {
	t.Helper()
	name := fmt.Sprintf("fresh-%s-%d", role, nextID.Add(1))
	body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"Namespace","metadata":{"name":%q}}`, name)
	if _, err := write(t.Context(), upstreamClient(t), http.MethodPost, "/api/v1/namespaces", body); err != nil {
		t.Fatal(err)
	}
	return name
}

// write sends a write request and returns the response's revision, or 0 for a deletion that returned a
// Status.
func write(ctx context.Context, c *client.Client, method, path string, body []byte) (uint64, error) {
	response, err := c.Write(ctx, method, path, body)
	if err != nil {
		return 0, err
	}
	object, err := client.ParseObject(response.Body)
	return object.RV(), err
}

// mustWrite writes directly to upstream and fails the test on error.
func mustWrite(t testing.TB, method, path string, body []byte) uint64 {
	t.Helper()
	rv, err := write(t.Context(), upstreamClient(t), method, path, body)
	if err != nil {
		t.Fatal(err)
	}
	return rv
}

// upstreamClient returns a client of the apiserver that has no injected faults.
func upstreamClient(t testing.TB) *client.Client {
	c := plane.Upstream(cluster.AdminToken, uniqueUserAgent("direct"))
	t.Cleanup(c.Close)
	return c
}

// weirClient is a client of weir.
func weirClient(t testing.TB, endpoint client.Endpoint, role string) *client.Client {
	c := client.New(endpoint, cluster.AdminToken, uniqueUserAgent(role))
	t.Cleanup(c.Close)
	return c
}

// uniqueUserAgent returns a user agent that is unique within the run.
func uniqueUserAgent(role string) string { return fmt.Sprintf("fresh-%s/%d", role, nextID.Add(1)) }
