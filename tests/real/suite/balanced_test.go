// Tests of pagination across proxies.

package suite

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"weir.dev/tests/real/internal/cluster"
)

// TestPG06_PaginationSurvivesProxyRestarts paginates during writes as if through a load balancer: one page from
// each proxy, and the rest after a rolling restart of both.
func TestPG06_PaginationSurvivesProxyRestarts(t *testing.T) {
	if plane.Weir.Fleet == nil {
		t.Skip("needs a second proxy")
	}
	upstream, ns := upstreamClient(t, cluster.AdminToken), createNamespace(t)
	const objects, size, beforeRestart = 50, 10, 2
	populate(t, configMaps, ns, objects)
	path := configMaps.collectionPath(ns)
	var c pagedList
	for token := ""; c.pages == 0 || token != ""; c.pages++ {
		if c.pages == beforeRestart {
			restartProxies(t)
		}
		weir := mirrorClientAt(t, plane.Weir.Endpoint(c.pages), cluster.AdminToken)
		list := parseList(t, getMirrored(t, weir, fmt.Sprintf("%s?limit=%d&continue=%s", path, size, token)).Body)
		if c.pages == 0 {
			c.rv = list.RV()
		}
		if left := list.Metadata.RemainingItemCount; list.RV() != c.rv || (left == nil) != (list.Metadata.Continue == "") {
			t.Errorf("page %d has revision %d, first page has %d; remaining: %v", c.pages, list.RV(), c.rv, left)
		}
		for _, item := range list.Items {
			c.items = append(c.items, item)
		}
		token = list.Metadata.Continue
		// Add an object in the key range that has not been read yet.
		write(t, upstream, http.MethodPost, path, configMaps.object(fmt.Sprintf("z-%d", c.pages), ""))
	}
	if len(c.items) != objects {
		t.Errorf("%d objects in %d pages, want %d", len(c.items), c.pages, objects)
	}
	assertSnapshot(t, "pages of two proxies", upstream, path, c)
}

// restartProxies performs a rolling restart of the proxies.
func restartProxies(t *testing.T) {
	t.Helper()
	for _, proxy := range plane.Weir.Fleet.Proxies {
		if err := proxy.Terminate(); err != nil {
			t.Fatal(err)
		}
		if err := proxy.Start(); err != nil {
			t.Fatal(err)
		}
		if err := proxy.AwaitReady(t.Context(), time.Minute); err != nil {
			t.Fatal(err)
		}
	}
}
