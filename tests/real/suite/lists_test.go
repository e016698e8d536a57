// Tests of lists and gets.

package suite

import (
	"bytes"
	"fmt"
	"net/http"
	"sync"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/record"
)

// collections are the paths and selectors whose lists are compared.
var collections = []string{
	"/api/v1/pods?",
	"/api/v1/namespaces/lock/pods?",
	"/api/v1/pods?labelSelector=app%3Dpump",
	"/api/v1/pods?labelSelector=tier%20in%20(water,spare),app",
	"/api/v1/pods?fieldSelector=spec.nodeName%3Dgate-1",
	"/api/v1/namespaces/lock/pods?fieldSelector=metadata.name%3Dpump-1",
	"/api/v1/pods?fieldSelector=status.phase%3DPending,spec.restartPolicy!%3DNever",
	"/api/v1/configmaps?",
	"/api/v1/namespaces/lock/configmaps?",
	"/api/v1/namespaces/lock-a/configmaps?labelSelector=!app",
	"/api/v1/configmaps?fieldSelector=metadata.namespace%3Dlock",
	"/api/v1/namespaces/dry/configmaps?",
	"/api/v1/namespaces/nowhere/configmaps?",
	"/api/v1/configmaps?labelSelector=app%3Dnobody",
	"/api/v1/secrets?",
	"/api/v1/namespaces/lock/secrets?fieldSelector=type%3DOpaque",
	"/api/v1/nodes?",
	"/api/v1/nodes?labelSelector=bank%3Dleft",
	"/api/v1/nodes?fieldSelector=spec.unschedulable%3Dtrue",
	"/api/v1/services?",
	"/api/v1/namespaces/lock/services?",
	"/api/v1/namespaces?labelSelector=reach",
	"/api/v1/namespaces?fieldSelector=metadata.name%3Dlock",
	"/apis/apps/v1/deployments?",
	"/apis/apps/v1/namespaces/lock-a/deployments?",
	"/apis/metering.weir.test/v1/gauges?",
	"/apis/metering.weir.test/v1/namespaces/lock/gauges?",
	"/apis/metering.weir.test/v1/namespaces/lock-a/gauges?labelSelector=app",
	"/apis/metering.weir.test/v1/gauges?fieldSelector=spec.color%3Dred",
	"/apis/metering.weir.test/v1/namespaces/dry/gauges?",
	"/apis/metering.weir.test/v1/depots?",
	"/apis/metering.weir.test/v1/depots?labelSelector=bank%3Dleft",
	"/apis/metering.weir.test/v1/depots?fieldSelector=metadata.name%3Deast",
}

// comparedHeaders are the response headers that can affect a client.
var comparedHeaders = []string{"Content-Type", "Content-Encoding", "Cache-Control", "Warning", "Retry-After"}

// TestEN01_ListsEqualUpstreamByteForByte lists from weir with resourceVersion=0, and compares the result with
// Exact lists from both servers at that revision.
func TestEN01_ListsEqualUpstreamByteForByte(t *testing.T) {
	t.Parallel()
	for _, pretty := range []string{"", "&pretty=true"} {
		for _, path := range collections {
			t.Run(path+pretty, func(t *testing.T) {
				t.Parallel()
				weir, upstream := mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
				state := getMirrored(t, weir, path+pretty+"&resourceVersion=0")
				rv := parseList(t, state.Body).RV()
				exact := fmt.Sprintf("%s%s&resourceVersion=%d&resourceVersionMatch=Exact", path, pretty, rv)
				want := upstream.Get(t, exact)
				assertSameResponse(t, "rv=0", state, want)
				assertSameResponse(t, "Exact", getMirrored(t, weir, exact), want)
			})
		}
	}
}

// TestPG04_LimitIsIgnoredAtResourceVersionZero also covers NotOlderThan lists.
func TestPG04_LimitIsIgnoredAtResourceVersionZero(t *testing.T) {
	t.Parallel()
	for _, path := range collections {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			weir, upstream := mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
			first := parseList(t, getMirrored(t, weir, path+"&resourceVersion=0").Body).RV()
			for _, query := range []string{
				"&limit=1&resourceVersion=0",
				fmt.Sprintf("&resourceVersion=%d", first),
				fmt.Sprintf("&resourceVersion=%d&resourceVersionMatch=NotOlderThan", first),
			} {
				response := getMirrored(t, weir, path+query)
				rv := parseList(t, response.Body).RV()
				if rv < first {
					t.Errorf("%s: revision %d after %d", query, rv, first)
				}
				exact := fmt.Sprintf("%s&resourceVersion=%d&resourceVersionMatch=Exact", path, rv)
				assertSameResponse(t, query, response, upstream.Get(t, exact))
			}
		})
	}
}

// TestListsFollowWritesMonotonically lists repeatedly from concurrent readers during writes.
func TestListsFollowWritesMonotonically(t *testing.T) {
	// Not parallel: the readers never pause, and would take the CPU from all other tests for as long as those slow the writer.
	const readers, rounds = 4, 25
	for _, k := range testResources {
		ns := createNamespace(t)
		upstream := upstreamClient(t, cluster.AdminToken)
		written := make(chan struct{})
		var group sync.WaitGroup
		for range readers {
			weir := mirrorClient(t, cluster.AdminToken)
			group.Go(func() {
				var cert []uint64
				for done := false; !done; {
					select {
					case <-written:
						done = true
					default:
					}
					response, err := weir.Send(t.Context(), client.Request{Path: k.collectionPath(ns) + "?resourceVersion=0"})
					if t.Context().Err() != nil {
						return // the test has ended early
					}
					if err != nil {
						t.Error(err)
						return
					}
					list, err := client.ParseList(response.Body)
					if err != nil {
						t.Error(err)
						return
					}
					cert = append(cert, list.RV())
				}
				reportViolations(t, k.plural, record.CheckProgress(cert))
			})
		}
		for round := range rounds {
			rv := write(t, upstream, http.MethodPost, k.collectionPath(ns), k.object(fmt.Sprintf("w-%d", round), ""))
			if list := awaitMirror(t, mirrorClient(t, cluster.AdminToken), k.collectionPath(ns), rv); len(list.Items) != round+1 {
				t.Errorf("%s: %d objects at %d, want %d", k.plural, len(list.Items), list.RV(), round+1)
			}
		}
		close(written)
		group.Wait()
	}
}

// TestCS08_GetFromTheMirrorEqualsUpstream gets single objects with resourceVersions that a cache may serve.
func TestCS08_GetFromTheMirrorEqualsUpstream(t *testing.T) {
	t.Parallel()
	weir, upstream := mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
	for _, path := range []string{
		"/api/v1/namespaces/lock/pods/pump", "/api/v1/namespaces/lock/configmaps/names", "/api/v1/nodes/gate-2",
		"/apis/apps/v1/namespaces/lock/deployments/pump", "/apis/metering.weir.test/v1/namespaces/lock/gauges/south",
		"/apis/metering.weir.test/v1/depots/east",
	} {
		want := upstream.Get(t, path)
		object, err := client.ParseObject(want.Body)
		if err != nil {
			t.Fatal(err)
		}
		for _, query := range []string{"?resourceVersion=0", "?resourceVersion=" + object.Metadata.ResourceVersion, "?resourceVersion=0&pretty=1"} {
			want := upstream.Get(t, path+query)
			assertSameResponse(t, path+query, getMirrored(t, weir, path+query), want)
		}
	}
}

// assertSameResponse compares the status, comparedHeaders and body bytes of two responses.
func assertSameResponse(t testing.TB, description string, got, want client.Response) {
	t.Helper()
	if got.Status != want.Status {
		t.Errorf("%s: status %d, upstream %d\n got: %s\nwant: %s", description, got.Status, want.Status, client.Excerpt(got.Body), client.Excerpt(want.Body))
		return
	}
	for _, name := range comparedHeaders {
		if g, w := got.Header.Values(name), want.Header.Values(name); fmt.Sprint(g) != fmt.Sprint(w) {
			t.Errorf("%s: header %s is %q, upstream %q", description, name, g, w)
		}
	}
	if !bytes.Equal(got.Body, want.Body) {
		g, w := diffExcerpts(got.Body, want.Body)
		t.Errorf("%s: body differs (%d bytes, upstream %d), from the first difference:\n got: %s\nwant: %s", description, len(got.Body), len(want.Body), g, w)
	}
}

// diffExcerpts returns an excerpt of each body around their first difference.
func diffExcerpts(a, b []byte) (string, string) {
	same := 0
	for same < min(len(a), len(b)) && a[same] == b[same] {
		same++
	}
	const context, maximum = 40, 240
	from := max(0, same-context)
	cut := func(body []byte) string { return string(body[from:min(len(body), from+maximum)]) }
	return cut(a), cut(b)
}
