// Tests of bookmarks for idle resources.

package fresh

import (
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

const (
	// idleDuration is how long the quiet resource gets no writes.
	idleDuration = 75 * time.Second
	// probeDelay is how long a feed stands still before it probes upstream.
	probeDelay = 85 * time.Second
	// bookmarkInterval is the time between bookmarks, both upstream's and weir's.
	bookmarkInterval = 60 * time.Second
	slack            = 15 * time.Second
)

// idleWatch is a watch of a resource that gets no writes.
type idleWatch struct {
	deployment *deployment
	endpoint   client.Endpoint
	stream     *client.Stream
	bookmarkRV uint64    // revision of the last bookmark, or of the start
	bookmarkAt time.Time // when the last bookmark arrived, or the watch started
}

// TestBW09_IdleResourceBookmarksAdvance leaves one resource idle while others are written. Its watches must stay open
// and receive bookmarks that pass those writes. After a compaction they must resume from those on new connections, without
// reaching upstream.
func TestBW09_IdleResourceBookmarksAdvance(t *testing.T) {
	skipInPlainMode(t)
	checkIdleWatchesAdvance(t, nil)
}

// TestIdleResourceBookmarksAdvanceUnderFaults repeats that test under each fault profile, which takes
// minutes.
func TestIdleResourceBookmarksAdvanceUnderFaults(t *testing.T) {
	skipInPlainMode(t)
	modes.SkipUnlessLong(t)
	for name, w := range map[string]faultProfile{"lagging": lagging, "balanced": slowlyBalanced, "frozen": frozen} {
		t.Run(name, func(t *testing.T) {
			newSequentialWriters(t, modes.Seed(), limitRanges)
			checkIdleWatchesAdvance(t, w)
		})
	}
}

// TestIdleMirrorsSendOneRequestAMinute gives each deployment a resource of its own that nobody writes.
func TestIdleMirrorsSendOneRequestAMinute(t *testing.T) {
	skipInPlainMode(t)
	modes.SkipUnlessLong(t)
	const minutes = 3
	kinds := []resource{
		{"PodTemplate", "v1", "/api/v1", "podtemplates"},
		{"ReplicationController", "v1", "/api/v1", "replicationcontrollers"},
	}
	for i, f := range deployments {
		for _, endpoint := range f.weir.Endpoints {
			mirrorAt(t, endpoint, kinds[i], 0)
			weirClient(t, endpoint, "idler").MustWatch(t, kinds[i].collectionPath("")+"?watch=1&allowWatchBookmarks=true&resourceVersion=0")
		}
	}
	since := time.Now()
	written := writeElsewhere(t, since.Add(minutes*time.Minute))
	for i, f := range deployments {
		requests := feedRequests(t, kinds[i], since)
		t.Logf("%s: %d requests in %d minutes: %v", f.name, len(requests), minutes, requests)
		// A feed whose bookmarks advance by themselves needs no probe, so only its start shows that the filter matches.
		if len(feedRequests(t, kinds[i], time.Time{})) == len(requests) {
			t.Errorf("%s: the audit log lacks the start of the feed", f.name)
		}
		if len(requests) > minutes {
			t.Errorf("%s: want at most %d requests", f.name, minutes)
		}
		mirrorAt(t, f.weir.Endpoint(0), kinds[i], written)
	}
}

func checkIdleWatchesAdvance(t *testing.T, w faultProfile) {
	k, ns := limitRanges, createNamespace(t, "quiet")
	first := mustWrite(t, http.MethodPost, k.collectionPath(ns), k.object("alone", 0))
	mirrorEverywhere(t, k, first)
	last, since := mustWrite(t, http.MethodPost, k.collectionPath(ns), k.object("last", 0)), time.Now()
	mirrorEverywhere(t, k, last)
	watches := openIdleWatches(t, k, ns, last)
	seed := modes.Seed()
	runWithFaults(t, w, seed, func() {
		written := writeElsewhere(t, time.Now())
		writeElsewhere(t, since.Add(idleDuration))
		for _, i := range watches {
			i.awaitBookmark(t, written)
		}
	})
	compactEtcd(t, ns)
	for _, instance := range plane.Instances {
		instance.Relay.Cut()
	}
	resumeIdleWatches(t, k, ns, watches)
	for _, s := range spansFrom(spans(t, audit.Filter{Since: since.Add(slack), Resource: k.plural, Verb: "list"}), audit.Feed) {
		if isInitialList(s.Entry) {
			t.Errorf("weir relisted the idle resource: %s", s)
		}
	}
}

// openIdleWatches opens a watch of the resource on every endpoint.
func openIdleWatches(t testing.TB, k resource, ns string, from uint64) []*idleWatch {
	t.Helper()
	var all []*idleWatch
	for _, f := range deployments {
		for _, endpoint := range f.weir.Endpoints {
			c := weirClient(t, endpoint, "idler")
			path := fmt.Sprintf("%s?watch=1&allowWatchBookmarks=true&resourceVersion=%d&timeoutSeconds=600", k.collectionPath(ns), from)
			all = append(all, &idleWatch{deployment: f, endpoint: endpoint, stream: c.MustWatch(t, path), bookmarkRV: from, bookmarkAt: time.Now()})
		}
	}
	return all
}

// writeElsewhere creates an object of another resource, updates it every second until the deadline, and returns the
// revision of its creation.
func writeElsewhere(t testing.TB, until time.Time) uint64 {
	t.Helper()
	ns := createNamespace(t, "elsewhere")
	created := mustWrite(t, http.MethodPost, gauges.collectionPath(ns), gauges.object("other", 0))
	for iteration := 1; time.Now().Before(until); iteration++ {
		mustWrite(t, http.MethodPatch, gauges.collectionPath(ns)+"/other", gauges.object("other", iteration))
		wait.Sleep(t.Context(), time.Second)
	}
	return created
}

// awaitBookmark reads bookmarks until one reaches rv. Any other event, a skipped bookmark or a lower revision fails the test.
func (i *idleWatch) awaitBookmark(t testing.TB, rv uint64) {
	t.Helper()
	for deadline := time.Now().Add(probeDelay + 2*bookmarkInterval + slack); i.bookmarkRV < rv; {
		event, err := i.stream.Next(time.Until(deadline))
		if err != nil {
			t.Fatalf("%s: no bookmark at %d or later, the last one was at %d: %v", i.deployment.name, rv, i.bookmarkRV, err)
		}
		if event.Type != "BOOKMARK" {
			t.Fatalf("%s: unexpected event on an idle watch: %s", i.deployment.name, event.Line)
		}
		// Rounding tells a late bookmark from a skipped one.
		if silence := event.At.Sub(i.bookmarkAt); silence.Round(bookmarkInterval) > bookmarkInterval {
			t.Errorf("%s: no bookmark for %s", i.deployment.name, silence)
		}
		if event.Meta().RV() < i.bookmarkRV {
			t.Errorf("%s: a bookmark at %d after revision %d", i.deployment.name, event.Meta().RV(), i.bookmarkRV)
		}
		i.bookmarkRV = event.Meta().RV()
		i.bookmarkAt = event.At
	}
}

// compactEtcd compacts etcd up to the current revision.
func compactEtcd(t testing.TB, ns string) {
	t.Helper()
	now := mustWrite(t, http.MethodPost, configMaps.collectionPath(ns), configMaps.object("now", 0))
	if err := plane.Compact(t.Context(), now); err != nil {
		t.Fatal(err)
	}
	has, err := plane.HasRevision(t.Context(), now-1)
	if err == nil && has {
		err = errors.New("not compacted yet")
	}
	if err != nil {
		t.Fatalf("revision %d in the store: %v", now-1, err)
	}
}

// resumeIdleWatches closes each watch, resumes it from its last bookmark, and expects the next change.
func resumeIdleWatches(t testing.TB, k resource, ns string, watches []*idleWatch) {
	t.Helper()
	for _, i := range watches {
		i.stream.Close()
	}
	var clients []*client.Client
	for _, i := range watches {
		c := weirClient(t, i.endpoint, "resumed").WithRepeats(client.SlowReview)
		clients = append(clients, c)
		i.stream = c.MustWatch(t, fmt.Sprintf("%s?watch=1&allowWatchBookmarks=true&resourceVersion=%d", k.collectionPath(ns), i.bookmarkRV))
		if !client.FromMirror(i.stream.Header) {
			t.Errorf("%s: resumed idle watch was served by %q", i.deployment.name, i.stream.Header.Get(client.AnsweredByHeader))
		}
	}
	rv := mustWrite(t, http.MethodPost, k.collectionPath(ns), k.object("next", 0))
	for n, i := range watches {
		for event := (client.Event{}); event.Type != "ADDED"; {
			event = i.stream.Must(t, eventTimeout)
			if event.Type != "BOOKMARK" && (event.Type != "ADDED" || event.Meta().RV() != rv) {
				t.Fatalf("%s: %s came first, want the object at %d", i.deployment.name, event.Line, rv)
			}
		}
		if seen := spans(t, audit.Filter{AgentPrefix: clients[n].Agent}); len(seen) > 0 {
			t.Errorf("%s: upstream saw %s", i.deployment.name, seen[0])
		}
	}
}
