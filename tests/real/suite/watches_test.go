// Tests of watch resumption, timeouts and bookmarks.

package suite

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/record"
)

// waitTimeout is the timeout for an expected event.
const waitTimeout = 30 * time.Second

// recordHistory writes and records every type of change in a new namespace. It returns the recorder, the namespace
// and the last revision.
func recordHistory(t testing.TB, k resource) (*record.Recorder, string, uint64) {
	t.Helper()
	ns := createNamespace(t)
	upstream := upstreamClient(t, cluster.AdminToken)
	post := func(name, labels string) {
		write(t, upstream, http.MethodPost, k.collectionPath(ns), k.object(name, labels))
	}
	patch := func(name, labels string) uint64 {
		return write(t, upstream, http.MethodPatch, k.collectionPath(ns)+"/"+name, fmt.Appendf(nil, `{"metadata":{"labels":{%s}}}`, labels))
	}
	remove := func(name string) {
		write(t, upstream, http.MethodDelete, k.collectionPath(ns)+"/"+name, nil)
	}
	post("first", `"color":"red"`)
	post("second", `"color":"blue"`)
	recorder := record.Start(t, upstream, k.collectionPath(ns))
	post("third", `"color":"red"`)
	patch("first", `"size":"s"`)
	patch("first", `"color":"blue"`) // leaves color=red
	patch("second", `"color":"red"`) // enters it
	remove("second")
	post("second", `"color":"blue"`) // another object of the same name
	remove("second")                 // never matched color=red
	post("second", `"color":"red"`)
	patch("second", `"color":null`)
	patch("first", `"color":"red"`)
	remove("first")
	post("fourth", `"color":"red"`)
	last := patch("third", `"size":"l"`)
	if err := recorder.Await(last, waitTimeout); err != nil {
		t.Fatal(err)
	}
	return recorder, ns, last
}

func labelled(color string) record.Matcher {
	return func(o client.Object) bool { return color == "" || o.Metadata.Labels["color"] == color }
}

// TestWR02_ResumeAtEveryRevision resumes at each revision of a history, the ones between its changes included, with and
// without a selector.
func TestWR02_ResumeAtEveryRevision(t *testing.T) {
	t.Parallel()
	for _, k := range testResources {
		recorder, ns, last := recordHistory(t, k)
		weir := mirrorClient(t, cluster.AdminToken)
		awaitMirror(t, weir, k.collectionPath(ns), last)
		from, _ := recorder.Bounds()
		for rv := from; rv < last; rv++ {
			for _, color := range []string{"", "red"} {
				resume(t, weir, recorder, k.collectionPath(ns), color, rv, last)
			}
		}
	}
}

func resume(t *testing.T, weir *client.Client, recorder *record.Recorder, path, color string, after, last uint64) {
	t.Helper()
	query := fmt.Sprintf("%s?watch=1&resourceVersion=%d&timeoutSeconds=60", path, after)
	if color != "" {
		query += "&labelSelector=color%3D" + color
	}
	stream := watchMirrored(t, weir, query)
	defer stream.Close()
	wanted := recorder.Events(labelled(color), after, last)
	events := stream.Take(t, len(wanted), waitTimeout)
	for _, fault := range record.CheckWatch(recorder.History, labelled(color), record.ObservedWatch{After: after, UpTo: last, Events: events}) {
		t.Errorf("%s: %s", query, fault)
	}
}

// TestSE02_SelectorTransitions replays a history through several selectors and compares every event with
// upstream's.
func TestSE02_SelectorTransitions(t *testing.T) {
	t.Parallel()
	for _, k := range testResources {
		recorder, ns, last := recordHistory(t, k)
		awaitMirror(t, mirrorClient(t, cluster.AdminToken), k.collectionPath(ns), last)
		from, _ := recorder.Bounds()
		for _, selector := range []string{
			"labelSelector=color%3Dred", "labelSelector=!color", "labelSelector=color+in+(blue,red),size%3Ds",
			"fieldSelector=metadata.name%3Dsecond", "fieldSelector=metadata.name!%3Dsecond", "labelSelector=color%3Dgreen",
		} {
			query := fmt.Sprintf("%s?watch=1&resourceVersion=%d&%s", k.collectionPath(ns), from, selector)
			t.Run(query, func(t *testing.T) {
				t.Parallel()
				assertSameStream(t, query, mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken))
			})
		}
	}
}

// TestSE01_DeletedEventsCarryTheDeletionRevision resumes from a DELETED event's revision.
func TestSE01_DeletedEventsCarryTheDeletionRevision(t *testing.T) {
	t.Parallel()
	recorder, ns, last := recordHistory(t, configMaps)
	weir := mirrorClient(t, cluster.AdminToken)
	path := configMaps.collectionPath(ns)
	awaitMirror(t, weir, path, last)
	from, _ := recorder.Bounds()
	wanted := recorder.Events(labelled("red"), from, last)
	stream := watchMirrored(t, weir, fmt.Sprintf("%s?watch=1&resourceVersion=%d&labelSelector=color%%3Dred", path, from))
	for _, event := range stream.Take(t, len(wanted), waitTimeout) {
		if event.Type == "DELETED" {
			resume(t, weir, recorder, path, "red", event.Meta().RV(), last)
		}
	}
}

// TestWR13_RecreatedObjectIsDistinct repeatedly deletes and recreates one name during a watch.
func TestWR13_RecreatedObjectIsDistinct(t *testing.T) {
	t.Parallel()
	const rounds = 40
	for _, k := range testResources {
		ns := createNamespace(t)
		upstream, weir := upstreamClient(t, cluster.AdminToken), mirrorClient(t, cluster.AdminToken)
		from := createFirstObject(t, k, ns)
		recorder := record.StartAt(t, upstream, k.collectionPath(ns), from)
		stream := watchMirrored(t, weir, fmt.Sprintf("%s?watch=1&resourceVersion=%d", k.collectionPath(ns), from))
		var last uint64
		for round := range rounds {
			last = write(t, upstream, http.MethodPost, k.collectionPath(ns), k.object("again", fmt.Sprintf(`"round":"%d"`, round)))
			if round < rounds-1 {
				write(t, upstream, http.MethodDelete, k.collectionPath(ns)+"/again", nil)
			}
		}
		if err := recorder.Await(last, waitTimeout); err != nil {
			t.Fatal(err)
		}
		events := stream.Take(t, 2*rounds-1, waitTimeout)
		for _, fault := range record.CheckWatch(recorder.History, record.All, record.ObservedWatch{After: from, UpTo: last, Events: events}) {
			t.Error(fault)
		}
		list := awaitMirror(t, weir, k.collectionPath(ns), last)
		object, err := client.ParseObject(list.Items[0])
		if err != nil || len(list.Items) != 2 || object.RV() != last {
			t.Errorf("%s: the last creation was at %d, the list has %d items, the first at %d (%v)", k.plural, last, len(list.Items), object.RV(), err)
		}
	}
}

// TestWR07_TooOldRevisionIsExpiredInTheStream watches from a revision older than any retained history.
func TestWR07_TooOldRevisionIsExpiredInTheStream(t *testing.T) {
	t.Parallel()
	weir := weirClient(t, cluster.AdminToken)
	for _, k := range testResources {
		stream := weir.MustWatch(t, k.collectionPath("lock")+"?watch=1&resourceVersion=1&allowWatchBookmarks=true")
		event := stream.Must(t, waitTimeout)
		status := event.Status()
		if event.Type != "ERROR" || status.Kind != "Status" || status.Code != http.StatusGone || status.Reason != "Expired" ||
			!strings.HasPrefix(status.Message, "too old resource version: 1 (") {
			t.Errorf("%s: %s", k.plural, event.Line)
		}
		if _, err := stream.Next(waitTimeout); !errors.Is(err, io.EOF) {
			t.Errorf("%s: got %v after the ERROR event, want EOF", k.plural, err)
		}
	}
}

// TestCT02_WatchHonorsTimeoutSeconds measures timeoutSeconds.
func TestCT02_WatchHonorsTimeoutSeconds(t *testing.T) {
	t.Parallel()
	weir := mirrorClient(t, cluster.AdminToken)
	rv := parseList(t, getMirrored(t, weir, configMaps.collectionPath("dry")+"?resourceVersion=0").Body).RV()
	startTime := time.Now()
	query := fmt.Sprintf("%s?watch=1&resourceVersion=%d&timeoutSeconds=2&allowWatchBookmarks=true", configMaps.collectionPath("dry"), rv)
	events, err := watchMirrored(t, weir, query).ReadAll(waitTimeout)
	if elapsed := time.Since(startTime); err != nil || elapsed < 1900*time.Millisecond {
		t.Errorf("ended after %s with %v, want a clean end after 2 s", elapsed, err)
	}
	if len(events) != 0 { // with a 2 s timeout, the final bookmark would be due before the watch starts
		t.Errorf("%d events on a watch that matches nothing, first %s", len(events), events[0].Line)
	}
}

// TestBW08_BW09_BookmarkPrecedesWatchTimeout advances the revision with writes in another namespace, and
// expects a bookmark before the watch times out.
func TestBW08_BW09_BookmarkPrecedesWatchTimeout(t *testing.T) {
	t.Parallel()
	const earliest = 2500 * time.Millisecond
	for _, k := range testResources {
		t.Run(k.plural, func(t *testing.T) {
			t.Parallel()
			recorder, ns, last := recordHistory(t, k)
			elsewhere := createNamespace(t)
			weir, upstream := mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
			moved := write(t, upstream, http.MethodPost, k.collectionPath(elsewhere), k.object("before", ""))
			awaitMirror(t, weir, k.collectionPath(ns), moved)
			from, _ := recorder.Bounds()
			query := fmt.Sprintf("%s?watch=1&resourceVersion=%d&timeoutSeconds=6", k.collectionPath(ns), from)
			startTime := time.Now()
			requested := watchMirrored(t, weir, query+"&allowWatchBookmarks=true")
			unrequested := watchMirrored(t, weir, query)
			filtered := watchMirrored(t, weir, query+"&allowWatchBookmarks=true&labelSelector=color%3Dnone")
			during := write(t, upstream, http.MethodPost, k.collectionPath(elsewhere), k.object("during", ""))
			awaitMirror(t, weir, k.collectionPath(ns), during)
			if time.Since(startTime) < earliest { // or else the bookmark may have come first
				moved = during
			}

			events, err := requested.ReadAll(waitTimeout)
			if err != nil {
				t.Fatal(err)
			}
			bookmarks := filterBookmarks(events)
			if len(bookmarks) == 0 {
				t.Fatalf("no bookmark among %d events in %s", len(events), time.Since(startTime))
			}
			if due := bookmarks[0].At.Sub(startTime); due < earliest {
				t.Errorf("the first bookmark came after %s, want it no earlier than 3 s before the end", due)
			}
			now := parseList(t, upstream.Get(t, k.collectionPath(ns)).Body).RV()
			for _, bookmark := range bookmarks {
				if rv := bookmark.Meta().RV(); rv < moved || rv > now {
					t.Errorf("bookmark at %d, want between %d (the resource before) and %d (upstream after)", rv, moved, now)
				}
			}
			if err := recorder.Await(last, waitTimeout); err != nil {
				t.Fatal(err)
			}
			for _, fault := range record.CheckWatch(recorder.History, record.All, record.ObservedWatch{After: from, UpTo: last, Events: events}) {
				t.Error(fault)
			}
			nothing, err := filtered.ReadAll(waitTimeout)
			if marks := filterBookmarks(nothing); err != nil || len(marks) == 0 || marks[0].Meta().RV() < moved {
				t.Errorf("a watch that matches nothing got %d bookmarks, want one at %d or later (%v)", len(marks), moved, err)
			}
			quiet, err := unrequested.ReadAll(waitTimeout)
			if err != nil || len(filterBookmarks(quiet)) > 0 {
				t.Errorf("%d bookmarks for a client that asked for none (%v)", len(filterBookmarks(quiet)), err)
			}
		})
	}
}

func filterBookmarks(events []client.Event) []client.Event {
	return slices.DeleteFunc(slices.Clone(events), func(e client.Event) bool { return e.Type != "BOOKMARK" })
}
