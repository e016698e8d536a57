// Tests of sharded watches.

package suite

import (
	"bytes"
	"fmt"
	"net/http"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/record"
)

// TestSH05_ShardedWatchesPartitionTheLog watches every range of every partition through one history, live from its
// beginning; then the history is replayed, and the state is streamed.
func TestSH05_ShardedWatchesPartitionTheLog(t *testing.T) {
	t.Parallel()
	for _, k := range testResources {
		t.Run(k.plural, func(t *testing.T) {
			t.Parallel()
			ns := createNamespace(t)
			upstream, weir := upstreamClient(t, cluster.AdminToken), mirrorClient(t, cluster.AdminToken)
			from := createFirstObject(t, k, ns)
			recorder := record.StartAt(t, upstream, k.collectionPath(ns), from)
			live := map[shardRange]*client.Stream{}
			for _, n := range shardCounts {
				for _, r := range partition("uid", n) {
					query := fmt.Sprintf("%s?watch=1&resourceVersion=%d%s", k.collectionPath(ns), from, r.query())
					live[r] = watchMirrored(t, weir, query)
				}
			}
			last := writeMixedHistory(t, upstream, k, ns)
			if err := recorder.Await(last, waitTimeout); err != nil {
				t.Fatal(err)
			}
			for r, stream := range live {
				wanted := recorder.Events(r.contains, from, last)
				events := stream.Take(t, len(wanted), waitTimeout)
				reportViolations(t, r.String(), record.CheckWatch(recorder.History, r.contains, record.ObservedWatch{After: from, UpTo: last, Events: events}))
			}
			awaitMirror(t, weir, k.collectionPath(ns), last)
			for r := range live {
				replayShard(t, recorder, k, ns, r, last)
			}
		})
	}
}

// writeMixedHistory creates, changes, deletes and recreates objects, and returns the last revision.
func writeMixedHistory(t testing.TB, upstream *client.Client, k resource, ns string) uint64 {
	t.Helper()
	for i := range 24 {
		name := fmt.Sprintf("s-%02d", i)
		write(t, upstream, http.MethodPost, k.collectionPath(ns), k.object(name, `"step":"1"`))
		if i%2 == 0 {
			write(t, upstream, http.MethodPatch, k.collectionPath(ns)+"/"+name, []byte(`{"metadata":{"labels":{"step":"2"}}}`))
		}
		if i%3 == 0 {
			write(t, upstream, http.MethodDelete, k.collectionPath(ns)+"/"+name, nil)
		}
		if i%6 == 0 {
			write(t, upstream, http.MethodPost, k.collectionPath(ns), k.object(name, `"step":"3"`))
		}
	}
	return write(t, upstream, http.MethodPost, k.collectionPath(ns), k.object("z", `"step":"4"`))
}

// replayShard resumes a watch from the middle of the history, and then checks a streaming list.
func replayShard(t *testing.T, recorder *record.Recorder, k resource, ns string, r shardRange, last uint64) {
	t.Helper()
	weir := mirrorClient(t, cluster.AdminToken)
	from, _ := recorder.Bounds()
	middle := from + (last-from)/2
	stream := watchMirrored(t, weir, fmt.Sprintf("%s?watch=1&resourceVersion=%d%s", k.collectionPath(ns), middle, r.query()))
	defer stream.Close()
	wanted := recorder.Events(r.contains, middle, last)
	events := stream.Take(t, len(wanted), waitTimeout)
	reportViolations(t, "resume "+r.String(), record.CheckWatch(recorder.History, r.contains, record.ObservedWatch{After: middle, UpTo: last, Events: events}))

	state := watchMirrored(t, weir, k.collectionPath(ns)+"?watch=1&resourceVersion=0&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"+r.query())
	defer state.Close()
	events = nil
	for len(events) == 0 || !events[len(events)-1].Meta().EndsInitialEvents() {
		events = append(events, state.Must(t, waitTimeout))
	}
	// The bookmark may be later than this namespace's last recorded change; the state is the same.
	items, err := recorder.Snapshot(r.contains, last)
	if err != nil {
		t.Fatal(err)
	}
	if len(items) != len(events)-1 {
		t.Errorf("watch list of %s: %d objects, want %d", r, len(events)-1, len(items))
		return
	}
	for i, item := range items {
		got, err := record.NewItem(events[i].Object)
		if err != nil || !bytes.Equal(got.Bytes, item.Bytes) {
			t.Errorf("watch list of %s: object %d is %s, want %s (%v)", r, i, got.Bytes, item.Bytes, err)
		}
	}
}

// TestSH05_ShardedStreamsEqualUpstreamWithTheFeature compares frames.
func TestSH05_ShardedStreamsEqualUpstreamWithTheFeature(t *testing.T) {
	t.Parallel()
	for _, k := range testResources {
		recorder, ns, last := recordHistory(t, k)
		awaitMirror(t, mirrorClient(t, cluster.AdminToken), k.collectionPath(ns), last)
		from, _ := recorder.Bounds()
		for _, start := range []string{
			fmt.Sprintf("resourceVersion=%d&labelSelector=color%%3Dred", from),
			"resourceVersion=0&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true",
			"resourceVersion=0",
		} {
			for _, r := range partition("uid", 4) {
				t.Run(k.plural+" "+start+r.String(), func(t *testing.T) {
					t.Parallel()
					assertSameStream(t, k.collectionPath(ns)+"?watch=1&"+start+r.query(), mirrorClient(t, cluster.AdminToken), gatedClient(t))
				})
			}
		}
	}
}
