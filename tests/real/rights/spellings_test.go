// Tests of the ways to write a token in a request.

package rights

import (
	"fmt"
	"net/http"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

const spelledList = "/api/v1/namespaces/lock/configmaps?resourceVersion=0"

func withAuthorization(path, header string) client.Request {
	return client.Request{Path: path, Header: http.Header{"Authorization": {header}}}
}

// TestEverySpellingOfATokenGetsTheApiserversStatus begins with the plain spelling, so that a later one could
// use its cached decision.
func TestEverySpellingOfATokenGetsTheApiserversStatus(t *testing.T) {
	t.Parallel()
	weir, upstream := weirClient(t, ""), upstreamClient(t, "")
	seen := map[int]bool{}
	for _, spelling := range []string{
		"Bearer %s", "bEARER %s", "Bearer %s 1 2", "\u00a0Bearer %s\u3000", "Bearer %s\u0085",
		"Bearer %s\u00a0 1", "Bearer %s\t 1", "Bearer %s\xa0", "Bearer %s\u200b", "Bearer \u00a0%s", "Bearer 1 %s",
		"Bearer  %s", "Bearer\t%s", "Basic %s",
	} {
		request := withAuthorization(spelledList, fmt.Sprintf(spelling, cluster.AdminToken))
		want := upstream.Must(t, request).Status
		seen[want] = true
		if got := weir.Must(t, request).Status; got != want {
			t.Errorf("%q: %d, but the apiserver says %d", spelling, got, want)
		}
	}
	if !seen[http.StatusOK] || !seen[http.StatusUnauthorized] {
		t.Errorf("the apiserver's statuses are %v, want 200 and 401 among them", seen)
	}
}

func TestAPrefixShowsAStrangerNoResourceNames(t *testing.T) {
	t.Parallel()
	if plane.Weir.Plain {
		t.Skip("an apiserver lacks the shard prefix")
	}
	weir, upstream := weirClient(t, ""), upstreamClient(t, "")
	for _, header := range []string{"Bearer invented", "Basic Ym9i"} {
		for _, path := range []string{spelledList, "/version"} {
			want := upstream.Must(t, withAuthorization(path, header)).Status
			for _, name := range []string{"gauges.metering.weir.test", "gauges", "absent.metering.weir.test"} {
				prefixed := "/shards/" + name + "/0-of-2" + path
				if got := weir.Must(t, withAuthorization(prefixed, header)).Status; got != want {
					t.Errorf("%s with %q: %d, but the apiserver says %d", prefixed, header, got, want)
				}
			}
		}
	}
}
