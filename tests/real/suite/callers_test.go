// Test clients and assertions on the response source.

package suite

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
)

var nextID atomic.Int64

// uniqueUserAgent returns a user agent that is unique within the run.
func uniqueUserAgent(t testing.TB, role string) string {
	return fmt.Sprintf("suite-%s-%d/%s", role, nextID.Add(1), strings.ReplaceAll(t.Name(), " ", "_"))
}

// endpointByTest maps each top-level test name to its weir endpoint index.
var endpointByTest struct {
	sync.Mutex
	of map[string]int
}

// endpoint returns this test's weir endpoint. Proxies are assigned round-robin, and a test keeps the same one
// for all its clients and subtests, because one proxy may lag behind a revision that another has served.
func endpoint(t testing.TB) client.Endpoint {
	awaitRecovery(t)
	name, _, _ := strings.Cut(t.Name(), "/")
	endpointByTest.Lock()
	defer endpointByTest.Unlock()
	if endpointByTest.of == nil {
		endpointByTest.of = map[string]int{}
	}
	index, known := endpointByTest.of[name]
	if !known {
		index = len(endpointByTest.of)
		endpointByTest.of[name] = index
	}
	return plane.Weir.Endpoint(index)
}

// mirrorClient returns a weir client and asserts at cleanup that none of its requests reached upstream, except slow
// passes that it has repeated.
func mirrorClient(t testing.TB, token string) *client.Client {
	t.Helper()
	return mirrorClientAt(t, endpoint(t), token)
}

func mirrorClientAt(t testing.TB, endpoint client.Endpoint, token string) *client.Client {
	t.Helper()
	c := client.New(endpoint, token, uniqueUserAgent(t, "mirrored")).WithRepeats()
	t.Cleanup(func() {
		c.Close()
		assertNotForwarded(t, c.Agent)
	})
	return c
}

// weirClient returns a weir client whose requests may be forwarded upstream.
func weirClient(t testing.TB, token string) *client.Client {
	return clientAt(t, endpoint(t), token)
}

// clientAt is like weirClient, at any endpoint. It repeats a read whose review was slow, since that would hide the reason
// or the mirror under test, except in a test that makes upstream slow.
func clientAt(t testing.TB, at client.Endpoint, token string) *client.Client {
	c := client.New(at, token, uniqueUserAgent(t, "through"))
	t.Cleanup(c.Close)
	if hasUpstreamFaults() {
		return c
	}
	return c.WithRepeats(client.SlowReview)
}

// upstreamClient returns a client that bypasses weir.
func upstreamClient(t testing.TB, token string) *client.Client {
	c := plane.Upstream(token, uniqueUserAgent(t, "direct"))
	t.Cleanup(c.Close)
	return c
}

// assertMirror asserts that the response header names a mirror as the source.
func assertMirror(t testing.TB, path string, header http.Header) {
	t.Helper()
	if plane.Weir.Plain {
		return
	}
	if !client.FromMirror(header) {
		t.Errorf("%s: %s is %q, want mirror", path, client.AnsweredByHeader, header.Get(client.AnsweredByHeader))
	}
}

// assertPassthrough asserts that the response header names upstream as the source.
func assertPassthrough(t testing.TB, path string, header http.Header) {
	t.Helper()
	if plane.Weir.Plain {
		return
	}
	if by := header.Get(client.AnsweredByHeader); !strings.HasPrefix(by, "passed; ") {
		t.Errorf("%s: %s is %q, want passed; and a reason", path, client.AnsweredByHeader, by)
	}
}

// getMirrored is like Get, and asserts that a mirror served the response.
func getMirrored(t testing.TB, c *client.Client, path string) client.Response {
	t.Helper()
	response := c.WithRepeats().Get(t, path)
	assertMirror(t, path, response.Header)
	return response
}

// watchMirrored is like MustWatch, and asserts that a mirror serves the watch.
func watchMirrored(t testing.TB, c *client.Client, path string) *client.Stream {
	t.Helper()
	stream := c.WithRepeats().MustWatch(t, path)
	assertMirror(t, path, stream.Header)
	return stream
}

// auditLog reads the audit logs of all apiservers.
var auditLog = sync.OnceValue(func() *audit.Log { return audit.NewLog(plane.Instances...) })

// assertNotForwarded asserts that no request with the user agent reached upstream.
func assertNotForwarded(t testing.TB, agent string) {
	t.Helper()
	if plane.Weir.Plain {
		return
	}
	seen := auditedRequests(t, audit.Filter{AgentPrefix: agent})
	if len(seen) > 0 {
		t.Errorf("%d requests that a mirror must serve reached upstream, first: %s", len(seen), seen[0])
	}
}

// auditedRequests fences the audit logs and returns the matching requests.
func auditedRequests(t testing.TB, filter audit.Filter) []audit.Entry {
	t.Helper()
	auditLog().Fence(t, uniqueUserAgent(t, "fence"))
	found, err := auditLog().Requests(filter)
	if err != nil {
		t.Fatal(err)
	}
	return found
}
