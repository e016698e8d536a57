// Tests of consistent lists of a resource that is too large to compare.

package fresh

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

const (
	// largeCount is one more than the number of objects that weir compares.
	largeCount = 1001
	// largeProofTimeout is how long a list of that many objects waits for its proof by default.
	largeProofTimeout = 3 * time.Second
)

// largeResource is written by no other test.
var largeResource = resource{"Endpoints", "v1", "/api/v1", "endpoints"}

// createLargeNamespace creates largeCount objects, mirrors them everywhere, and returns their namespace.
func createLargeNamespace(t *testing.T) string {
	t.Helper()
	const writers = 8
	ns := createNamespace(t, "large")
	upstream := upstreamClient(t)
	var group sync.WaitGroup
	for writer := range writers {
		group.Go(func() {
			for i := writer; i < largeCount-1; i += writers {
				if _, err := write(t.Context(), upstream, http.MethodPost, largeResource.collectionPath(ns), largeResource.object(fmt.Sprint("l-", i), i)); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	group.Wait()
	mirrorEverywhere(t, largeResource, mustWrite(t, http.MethodPost, largeResource.collectionPath(ns), largeResource.object("last", 0)))
	return ns
}

// feedRequests returns the feeds' requests for a resource since a time.
func feedRequests(t testing.TB, k resource, since time.Time) []audit.Span {
	t.Helper()
	var requests []audit.Span
	for _, s := range spansFrom(spans(t, audit.Filter{Resource: k.plural}), audit.Feed) {
		if !s.Received.Before(since) {
			requests = append(requests, s)
		}
	}
	return requests
}

// TestLargeQuietListsAreServedByMirrors uses the default flags. A slow machine may miss the proof timeout, so a
// list may be passed through, but never before that timeout.
func TestLargeQuietListsAreServedByMirrors(t *testing.T) {
	skipInPlainMode(t)
	const wantedCatchUps, maxLists, maxRequestsPerList = 2, 10, 3
	// The feed's own timer may send a probe and a catch-up watch meanwhile.
	const idleRequests = 2
	ns := createLargeNamespace(t)
	for _, f := range deployments {
		c := weirClient(t, f.weir.Endpoint(0), "large").WithRepeats(client.SlowReview)
		since := time.Now()
		lists := 0
		for catchUps := 0; catchUps < wantedCatchUps; lists++ {
			if lists == maxLists {
				t.Fatalf("%s: a catch-up proved %d of %d lists", f.name, catchUps, lists)
			}
			written := mustWrite(t, http.MethodPatch, "/api/v1/namespaces/"+ns, fmt.Appendf(nil, `{"metadata":{"labels":{"n":"%d"}}}`, nextID.Add(1)))
			started := time.Now()
			response := c.Get(t, largeResource.collectionPath(ns))
			source := response.Header.Get(client.AnsweredByHeader)
			if waited := time.Since(started); !client.FromMirror(response.Header) && waited < largeProofTimeout {
				t.Fatalf("%s: %q after only %s", f.name, source, waited)
			}
			if list, err := client.ParseList(response.Body); err != nil || len(list.Items) != largeCount || list.RV() < written {
				t.Fatalf("%s: %d objects at %d by %q, want %d at %d: %v", f.name, len(list.Items), list.RV(), source, largeCount, written, err)
			}
			if source == "mirror; catch-up" {
				catchUps++
			}
		}
		if requests := feedRequests(t, largeResource, since); len(requests) > maxRequestsPerList*lists+idleRequests {
			t.Errorf("%s: %d lists caused %d requests: %v", f.name, lists, len(requests), requests)
		}
	}
}

// TestAgentsShareProbes has 250 agents list their part of a large resource every 10 s. Without weir, each list is one
// request to upstream.
func TestAgentsShareProbes(t *testing.T) {
	skipInPlainMode(t)
	modes.SkipUnlessLong(t)
	const agents, period = 250, 10 * time.Second
	createLargeNamespace(t)
	for pace, written := range map[string]resource{"quiet": configMaps, "busy": largeResource} {
		for _, f := range deployments {
			t.Run(pace+" "+f.name, func(t *testing.T) {
				startBackgroundWriter(t, written)
				c := weirClient(t, f.weir.Endpoint(0), "agent")
				since := time.Now()
				var group sync.WaitGroup
				for agent := range agents {
					group.Go(func() {
						wait.Sleep(t.Context(), period*time.Duration(agent)/agents)
						if _, err := readList(t.Context(), c, fmt.Sprintf("%s?labelSelector=version%%3Dv%d", largeResource.collectionPath(""), agent)); err != nil {
							t.Error(err)
						}
					})
				}
				group.Wait()
				own := len(feedRequests(t, largeResource, since))
				passed := len(spans(t, audit.Filter{AgentPrefix: c.Agent}))
				t.Logf("%d lists caused %d requests of the feed, and %d were passed through", agents, own, passed)
				if own+passed > agents/3 {
					t.Errorf("want at most %d requests", agents/3)
				}
			})
		}
	}
}
