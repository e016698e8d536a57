// Helpers for audit logs and mirror state.

package fresh

import (
	"fmt"
	"net/url"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// auditLog reads the audit logs of all apiservers.
var auditLog = sync.OnceValue(func() *audit.Log { return audit.NewLog(plane.Instances...) })

// spans fences the audit logs and returns the matching spans.
func spans(t testing.TB, filter audit.Filter) []audit.Span {
	t.Helper()
	auditLog().Fence(t, uniqueUserAgent("fence"))
	found, err := auditLog().Spans(filter)
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// spansFrom returns the spans with the given source.
func spansFrom(all []audit.Span, source audit.Source) []audit.Span {
	var kept []audit.Span
	for _, s := range all {
		if s.Source() == source {
			kept = append(kept, s)
		}
	}
	return kept
}

// mirrorEverywhere starts the resource's mirror on every endpoint and waits until each reaches rv.
func mirrorEverywhere(t testing.TB, k resource, rv uint64) {
	t.Helper()
	if modes.IsPlain() {
		return
	}
	for _, endpoint := range endpoints() {
		mirrorAt(t, endpoint, k, rv)
	}
}

// mirrorAt does so on one endpoint. The first list of a resource is forwarded and starts no mirror.
func mirrorAt(t testing.TB, endpoint client.Endpoint, k resource, rv uint64) {
	t.Helper()
	c := weirClient(t, endpoint, "first")
	const limit = 60 * time.Second
	wait.Eventually(t, fmt.Sprintf("%s at %s mirrored at %d", k.plural, endpoint.URL, rv), limit, func() error {
		response, err := c.Send(t.Context(), client.Request{Path: k.collectionPath("") + "?resourceVersion=0"})
		if err != nil {
			return err
		}
		list, err := client.ParseList(response.Body)
		if err == nil && (!client.FromMirror(response.Header) || list.RV() < rv) {
			err = fmt.Errorf("%q at %d", response.Header.Get(client.AnsweredByHeader), list.RV())
		}
		return err
	})
}

// assertServedByMirror asserts that mirrors soon serve both resourceVersion=0 and consistent lists on every endpoint.
func assertServedByMirror(t testing.TB, weir *cluster.Weir, k resource) {
	t.Helper()
	const limit = 20 * time.Second
	for index, endpoint := range weir.Endpoints {
		c := weirClient(t, endpoint, "after")
		for _, query := range []string{"?resourceVersion=0", ""} {
			err := wait.Within(limit, func() error {
				response, err := c.Send(t.Context(), client.Request{Path: k.collectionPath("") + query})
				if err == nil && !client.FromMirror(response.Header) {
					err = fmt.Errorf("%d by %q", response.Status, response.Header.Get(client.AnsweredByHeader))
				}
				return err
			})
			if err != nil {
				t.Errorf("%s%s at endpoint %d not served by a mirror within %s: %v", k.plural, query, index, limit, err)
			}
		}
	}
}

// feedFromA forces the resources' feeds onto instance A, and then makes B reachable again.
func feedFromA(t testing.TB, kinds ...resource) {
	t.Helper()
	plane.B.Relay.Refuse(true)
	plane.B.Relay.Cut()
	defer plane.B.Relay.Refuse(false)
	ns := createNamespace(t, "to-a")
	for _, k := range kinds {
		mirrorEverywhere(t, k, mustWrite(t, "POST", k.collectionPath(ns), k.object("moved", 0)))
	}
}

// isInitialList reports whether the entry is a list that loads a mirror. Probes use a different limit.
func isInitialList(e audit.Entry) bool {
	requested, err := url.Parse(e.URI)
	return err == nil && e.Verb == "list" && requested.Query().Get("limit") == "500"
}

// isCatchUpWatch reports whether the entry is a short catch-up watch rather than the feed's main watch.
func isCatchUpWatch(e audit.Entry) bool {
	requested, err := url.Parse(e.URI)
	return err == nil && e.Verb == "watch" && requested.Query().Get("timeoutSeconds") == "3"
}
