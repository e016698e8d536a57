// Tests of a cold start with many clients.

package fresh

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// Each proxy's limits on concurrent fallback lists and watches, and the first list of a resource, which is
// forwarded without starting a mirror.
const (
	maxFallbackLists   = 8
	maxFallbackWatches = 512
	firstLists         = 1
)

// weir's own concurrent upstream requests per resource: the initial list, the feed's watch, catch-up watches
// (a new one opens before the previous one closes), and probes (for the latest revision, one namespace, and
// the consistency check).
const (
	ownInitialLists   = 1
	ownWatches        = 1
	ownCatchUpWatches = 2
	ownProbes         = 3
)

const (
	longClientCount  = 2_000
	shortClientCount = 300
	perConnection    = 100
	coldStartTimeout = 5 * time.Minute
)

// coldResources are the resources that the clients read.
var coldResources = []resource{configMaps, serviceAccounts, gauges}

// TestOV05_ColdStartCausesNoThunderingHerd starts many clients against a weir that has no mirrors yet.
func TestOV05_ColdStartCausesNoThunderingHerd(t *testing.T) {
	skipInPlainMode(t)
	for name, topology := range topologies {
		t.Run(name, func(t *testing.T) { coldStart(t, topology) })
	}
}

func coldStart(t *testing.T, topology cluster.Topology) {
	number, ns := modes.Count(t, "WEIR_NEWCOMERS", shortClientCount, longClientCount), createNamespace(t, "cold")
	for _, k := range coldResources {
		for i := range objectSetSize {
			mustWrite(t, http.MethodPost, k.collectionPath(ns), k.object(fmt.Sprintf("cold-%d", i), 0))
		}
	}
	weir, err := plane.StartTopology(t.Context(), fmt.Sprintf("cold-%d", nextID.Add(1)), topology, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(weir.Kill)
	role, since := fmt.Sprintf("cold-%d", nextID.Add(1)), time.Now()
	mark := fmt.Sprintf("mark-%d", nextID.Add(1))
	c := startColdClients(t, weir, number, role, mark, func() {
		for _, k := range coldResources {
			mustWrite(t, http.MethodPost, k.collectionPath(ns), k.object(mark, 0))
		}
	})
	t.Logf("%d clients in %.1f s; throttled %d times, %d relists; %v",
		number, time.Since(since).Seconds(), c.throttled.Load(), c.relists.Load(), c.bySource)
	assertNoThunderingHerd(t, weir, role, since)
	for _, k := range coldResources {
		assertServedByMirror(t, weir, k)
	}
}

// startColdClients starts all clients concurrently, and calls end once each has an open watch.
func startColdClients(t *testing.T, weir *cluster.Weir, number int, role, mark string, end func()) *coldStats {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), coldStartTimeout)
	defer cancel()
	c := &coldStats{bySource: map[string]int{}}
	failed := make(chan error, number)
	var group sync.WaitGroup
	queries := []string{"", "resourceVersion=0"}
	// Connect first. Otherwise every client dials, and on a busy machine weir times out slow handshakes.
	connections := make([]*client.Client, (number+perConnection-1)/perConnection)
	for i := range connections {
		connections[i] = weirClient(t, weir.Endpoint(i), role)
		connections[i].Get(t, "/version")
	}
	for i := range number {
		n := &coldClient{
			client: connections[i/perConnection], kind: coldResources[i%len(coldResources)], streams: i%4 == 3, query: queries[i%2], await: mark, stats: c,
		}
		group.Go(func() {
			if err := n.run(ctx); err != nil {
				failed <- err
			}
		})
	}
	for c.connected.Load() < int64(number) && ctx.Err() == nil && len(failed) == 0 {
		wait.Sleep(ctx, 50*time.Millisecond)
	}
	end()
	group.Wait()
	close(failed)
	var all []error
	for err := range failed {
		all = append(all, err)
	}
	if len(all) > 0 {
		t.Errorf("%d of %d clients were not served: %v", len(all), number, errors.Join(all[:min(3, len(all))]...))
	}
	return c
}

// assertNoThunderingHerd bounds the concurrent lists and watches at upstream. Access reviews are not counted.
func assertNoThunderingHerd(t *testing.T, weir *cluster.Weir, role string, since time.Time) {
	t.Helper()
	proxies := len(weir.Endpoints)
	upstreamResult := spans(t, audit.Filter{AgentPrefix: "fresh-" + role + "/"})
	assertMaxConcurrent(t, "lists of clients", (maxFallbackLists+firstLists*len(coldResources))*proxies, filterSpans(upstreamResult, isList))
	// A watch is passed through only if it is a streaming list, or follows a list that was passed through.
	firstReads := filterSpans(upstreamResult, func(e audit.Entry) bool { return isList(e) || strings.Contains(e.URI, "sendInitialEvents") })
	assertMaxConcurrent(t, "watches of clients", min(maxFallbackWatches*proxies, len(firstReads)), filterSpans(upstreamResult, isWatch))
	for _, k := range coldResources {
		own := spansFrom(spans(t, audit.Filter{Since: since, Resource: k.plural}), audit.Feed)
		feeds := func(e audit.Entry) bool { return isWatch(e) && !isCatchUpWatch(e) }
		requests := func(e audit.Entry) bool { return isList(e) && !isInitialList(e) }
		assertMaxConcurrent(t, "lists for the mirror, "+k.plural, ownInitialLists, filterSpans(own, isInitialList))
		assertMaxConcurrent(t, "watches for the mirror, "+k.plural, ownWatches, filterSpans(own, feeds))
		assertMaxConcurrent(t, "second watches, "+k.plural, ownCatchUpWatches, filterSpans(own, isCatchUpWatch))
		assertMaxConcurrent(t, "questions, "+k.plural, ownProbes, filterSpans(own, requests))
	}
}

func assertMaxConcurrent(t *testing.T, description string, maximum int, all []audit.Span) {
	t.Helper()
	got := audit.PeakConcurrency(all)
	t.Logf("%5d %s, %d concurrent", len(all), description, got)
	if got > maximum {
		t.Errorf("%s: %d concurrent, want at most %d", description, got, maximum)
	}
}

func filterSpans(all []audit.Span, matches func(audit.Entry) bool) []audit.Span {
	return slices.DeleteFunc(slices.Clone(all), func(s audit.Span) bool { return !matches(s.Entry) })
}

func isList(e audit.Entry) bool { return e.Verb == "list" }

func isWatch(e audit.Entry) bool { return e.Verb == "watch" }
