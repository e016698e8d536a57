// Tests that compare watches and errors with upstream's.

package suite

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// frame is a watch event with any bookmark revision masked, since that may differ between servers.
type frame string

// The frames that stand for no event.
const (
	idle  frame = "(no event)"
	ended frame = "(the end of the stream)"
)

// quietPeriod is how long an idle watch is read for an unexpected event. A slow machine may miss one, but cannot fail the test.
const quietPeriod = 500 * time.Millisecond

var revision = regexp.MustCompile(`"resourceVersion":"\d+"`)

// nextFrame skips all bookmarks but initial-events-end, because their timing varies.
func nextFrame(t testing.TB, stream *client.Stream, timeout time.Duration) frame {
	t.Helper()
	for {
		event, err := stream.Next(timeout)
		switch {
		case errors.Is(err, client.ErrNoEvent):
			return idle
		case errors.Is(err, io.EOF):
			return ended
		case err != nil:
			t.Fatal(err)
		case event.Type != "BOOKMARK":
			return frame(event.Line)
		case event.Meta().EndsInitialEvents():
			return frame(revision.ReplaceAll(event.Line, []byte(`"resourceVersion":"…"`)))
		}
	}
}

// nextFrames reads a frame of each stream. Once either has sent one, the other gets waitTimeout to follow.
func nextFrames(t testing.TB, stream, reference *client.Stream) (got, want frame) {
	t.Helper()
	if want = nextFrame(t, reference, quietPeriod); want != idle {
		return nextFrame(t, stream, waitTimeout), want
	}
	if got = nextFrame(t, stream, quietPeriod); got != idle {
		return got, nextFrame(t, reference, waitTimeout)
	}
	return idle, idle
}

// assertSameStream opens a watch on both servers and compares every event, until both are idle or have ended.
func assertSameStream(t testing.TB, query string, weir, upstream *client.Client) {
	t.Helper()
	stream, reference := watchMirrored(t, weir, query), upstream.MustWatch(t, query)
	defer stream.Close()
	defer reference.Close()
	if g, w := stream.Header.Get("Content-Type"), reference.Header.Get("Content-Type"); g != w {
		t.Errorf("%s: content type %q, upstream %q", query, g, w)
	}
	for i := 0; ; i++ {
		got, want := nextFrames(t, stream, reference)
		if modes.IsOldest() && strings.Contains(query, "shardSelector=") && strings.HasPrefix(string(got), `{"type":"BOOKMARK"`) {
			// Only the newest release can be the reference here, while weir writes bookmarks as the one behind it does.
			got = frame(strings.Replace(string(got), `"creationTimestamp":null,`, "", 1))
		}
		if got != want {
			g, w := diffExcerpts([]byte(got), []byte(want))
			t.Errorf("%s: event %d\n got: %s\nwant: %s", query, i, g, w)
			return
		}
		if got == idle || got == ended {
			return
		}
	}
}

// TestBW01_InitialEventsMatchUpstream covers the combinations of resourceVersion and sendInitialEvents.
func TestBW01_InitialEventsMatchUpstream(t *testing.T) {
	t.Parallel()
	for _, k := range testResources {
		weir := mirrorClient(t, cluster.AdminToken)
		_, ns, last := recordHistory(t, k)
		awaitMirror(t, weir, k.collectionPath(ns), last)
		for _, start := range []string{
			"resourceVersion=0",
			fmt.Sprintf("resourceVersion=%d", last),
			"resourceVersion=0&sendInitialEvents=true&resourceVersionMatch=NotOlderThan",
			fmt.Sprintf("resourceVersion=%d&sendInitialEvents=true&resourceVersionMatch=NotOlderThan", last),
			"resourceVersion=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan",
			"resourceVersion=0&sendInitialEvents=false&resourceVersionMatch=NotOlderThan",
			fmt.Sprintf("resourceVersion=%d&sendInitialEvents=false&resourceVersionMatch=NotOlderThan", last),
		} {
			for _, rest := range []string{"", "&allowWatchBookmarks=true", "&allowWatchBookmarks=true&labelSelector=color%3Dred", "&allowWatchBookmarks=true&fieldSelector=metadata.name%3Dsecond"} {
				t.Run(k.plural+" "+start+rest, func(t *testing.T) {
					t.Parallel()
					weir, upstream := mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
					assertSameStream(t, k.collectionPath(ns)+"?watch=1&"+start+rest, weir, upstream)
				})
			}
		}
	}
}

// TestSE06_DeprecatedWatchPaths uses the deprecated /watch/ paths.
func TestSE06_DeprecatedWatchPaths(t *testing.T) {
	t.Parallel()
	for _, path := range []string{
		"/api/v1/watch/namespaces/lock/pods?resourceVersion=0",
		"/api/v1/watch/namespaces/lock/pods/pump?resourceVersion=0&allowWatchBookmarks=true",
		"/api/v1/watch/namespaces/lock/pods/absent?resourceVersion=0",
		"/api/v1/watch/nodes?resourceVersion=0",
		"/api/v1/watch/nodes?watch=0",
		"/api/v1/watch/namespaces/lock?resourceVersion=0",
		"/apis/metering.weir.test/v1/watch/namespaces/lock/gauges?resourceVersion=0&labelSelector=app%3Dpump",
		"/apis/metering.weir.test/v1/watch/depots/east?resourceVersion=0",
	} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			assertSameStream(t, path, mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken))
		})
	}
}

// TestSE08_WatchAppliesListSelectors compares the initial events for the paths in collections. It runs
// alone, because a watch over all namespaces would show another test's writes.
func TestSE08_WatchAppliesListSelectors(t *testing.T) {
	const named = "fieldSelector=metadata.name"
	for _, path := range collections {
		if path == "/api/v1/configmaps?" || path == "/apis/metering.weir.test/v1/gauges?" || bytes.Contains([]byte(path), []byte(named)) {
			continue // these are large and may still be settling, or other tests cover selection by name
		}
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			query := path + "&watch=1&allowWatchBookmarks=true&resourceVersion=0"
			assertSameStream(t, query, mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken))
		})
	}
}

// badQueries fail validation. weir must pass them through.
var badQueries = []string{
	"limit=abc", "limit=", "timeoutSeconds=abc", "timeoutSeconds=1.5", "resourceVersion=abc", "resourceVersion=-1",
	"resourceVersionMatch=Exact", "resourceVersionMatch=exact&resourceVersion=5", "resourceVersionMatch=Exact&resourceVersion=0",
	"resourceVersionMatch=NotOlderThan", "sendInitialEvents=true", "sendInitialEvents=false&resourceVersion=0",
	"labelSelector=a%3D%3D%3Db", "labelSelector=a+in+(", "labelSelector=-a", "fieldSelector=a", "fieldSelector=spec.nothing%3Dx",
	"continue=bad", "continue=eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6MCwic3RhcnQiOiJhXHUwMDAwIn0",
	"continue=eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6NSwic3RhcnQiOiIuLi9hXHUwMDAwIn0",
	"continue=eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6NSwic3RhcnQiOiJhXHUwMDAwIn0&resourceVersion=5",
	"continue=eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6NSwic3RhcnQiOiJhXHUwMDAwIn0&resourceVersionMatch=NotOlderThan",
	"watch=1&resourceVersionMatch=Exact&resourceVersion=5", "watch=1&sendInitialEvents=true",
	"watch=1&sendInitialEvents=true&resourceVersionMatch=Exact", "watch=1&resourceVersionMatch=NotOlderThan&resourceVersion=5",
	"watch=1&timeoutSeconds=x&resourceVersion=0", "watch=1&fieldSelector=spec.nothing%3Dx&resourceVersion=0",
	"watch=1&limit=x", "watch=1&labelSelector=%3D", "watch=1&resourceVersion=abc", "timeout=abc&resourceVersion=0",
}

// TestValidationErrorsMatchUpstream compares the complete error responses.
func TestValidationErrorsMatchUpstream(t *testing.T) {
	t.Parallel()
	weir, upstream := weirClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
	for _, path := range []string{configMaps.collectionPath("lock"), gauges.collectionPath("lock"), "/api/v1/nodes", "/api/v1/pods"} {
		for _, query := range badQueries {
			for _, pretty := range []string{"", "&pretty=1"} {
				request := client.Request{Path: path + "?" + query + pretty}
				want := upstream.Must(t, request)
				if want.Status < 400 {
					t.Fatalf("upstream accepted %s: %d", request.Path, want.Status)
				}
				got := weir.Must(t, request)
				assertSameResponse(t, request.Path, got, want)
				assertPassthrough(t, request.Path, got.Header)
			}
		}
	}
}
