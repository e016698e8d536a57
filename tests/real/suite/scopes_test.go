// Tests of selector, namespace and discovery edge cases.

package suite

import (
	"fmt"
	"net/http"
	"net/url"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/record"
	"weir.dev/tests/real/internal/wait"
)

// TestSE03_FieldSelectorOfACustomResource watches by a CRD's selectable field.
func TestSE03_FieldSelectorOfACustomResource(t *testing.T) {
	t.Parallel()
	ns := createNamespace(t)
	upstream, weir := upstreamClient(t, cluster.AdminToken), mirrorClient(t, cluster.AdminToken)
	from := parseList(t, upstream.Get(t, gauges.collectionPath(ns)).Body).RV()
	color := func(color string) []byte { return fmt.Appendf(nil, `{"spec":{"color":%q}}`, color) }
	write(t, upstream, http.MethodPost, gauges.collectionPath(ns), gauges.object("g", ""))
	for _, next := range []string{"red", "blue", "red", "red2", "red"} {
		write(t, upstream, http.MethodPatch, gauges.collectionPath(ns)+"/g", color(next))
	}
	last := write(t, upstream, http.MethodPost, gauges.collectionPath(ns), gauges.object("h", ""))
	awaitMirror(t, weir, gauges.collectionPath(ns), last)
	for _, selector := range []string{"spec.color%3Dred", "spec.color!%3Dred", "spec.color%3D", "spec.color%3Dred,metadata.name%3Dg"} {
		query := fmt.Sprintf("%s?watch=1&resourceVersion=%d&fieldSelector=%s", gauges.collectionPath(ns), from, selector)
		t.Run(selector, func(t *testing.T) {
			t.Parallel()
			assertSameStream(t, query, mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken))
		})
	}
}

// TestSE05_NamespacesWithACommonPrefix writes into the longer of two names and watches the shorter.
func TestSE05_NamespacesWithACommonPrefix(t *testing.T) {
	t.Parallel()
	upstream, weir := upstreamClient(t, cluster.AdminToken), mirrorClient(t, cluster.AdminToken)
	short := createNamespace(t)
	long := short + "-a"
	write(t, upstream, http.MethodPost, "/api/v1/namespaces", fmt.Appendf(nil, `{"apiVersion":"v1","kind":"Namespace","metadata":{"name":%q}}`, long))
	for _, k := range testResources {
		from := createFirstObject(t, k, short)
		recorder := record.StartAt(t, upstream, k.collectionPath(short), from)
		write(t, upstream, http.MethodPost, k.collectionPath(long), k.object("other", ""))
		last := write(t, upstream, http.MethodPost, k.collectionPath(short), k.object("own", ""))
		if err := recorder.Await(last, waitTimeout); err != nil {
			t.Fatal(err)
		}
		events := watchMirrored(t, weir, fmt.Sprintf("%s?watch=1&resourceVersion=%d", k.collectionPath(short), from)).Take(t, 1, waitTimeout)
		reportViolations(t, k.plural, record.CheckWatch(recorder.History, record.All, record.ObservedWatch{After: from, UpTo: last, Events: events}))
		if list := awaitMirror(t, weir, k.collectionPath(short), last); len(list.Items) != 2 {
			t.Errorf("%s: %d objects in %s, want two", k.plural, len(list.Items), short)
		}
	}
}

// TestSE10_GetAndWatchNamespaceByName gets and watches a Namespace object by name.
func TestSE10_GetAndWatchNamespaceByName(t *testing.T) {
	t.Parallel()
	weir, upstream := mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
	for _, query := range []string{"?resourceVersion=0", "?resourceVersion=1"} {
		path := "/api/v1/namespaces/lock" + query
		assertSameResponse(t, path, getMirrored(t, weir, path), upstream.Get(t, path))
	}
	for _, path := range []string{
		"/api/v1/namespaces?fieldSelector=metadata.name%3Dlock&watch=1&resourceVersion=0&allowWatchBookmarks=true",
		"/api/v1/watch/namespaces/lock?resourceVersion=0",
		"/api/v1/namespaces?fieldSelector=status.phase%3DActive,metadata.name%3Dlock&watch=1&resourceVersion=0",
	} {
		assertSameStream(t, path, weir, upstream)
	}
}

// TestEN04_NumberPrecisionIsPreserved stores numbers in a custom resource that a float64 cannot represent.
func TestEN04_NumberPrecisionIsPreserved(t *testing.T) {
	t.Parallel()
	weir, upstream := mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
	const path = "/apis/metering.weir.test/v1/depots"
	from := parseList(t, upstream.Get(t, path).Body).RV()
	body := `{"apiVersion":"metering.weir.test/v1","kind":"Depot","metadata":{"name":"numbers","labels":{"numbers":"yes"}},"spec":{"a":9223372036854775807,` +
		`"b":-9223372036854775808,"c":9007199254740993,"d":1.0,"e":1e21,"f":0.1,"g":-0.0,"text":"\u2028 < \u0000 & 😀"}}`
	last := write(t, upstream, http.MethodPost, path, []byte(body))
	awaitMirror(t, weir, path, last)
	exact := fmt.Sprintf("%s?labelSelector=numbers&resourceVersion=%d&resourceVersionMatch=Exact", path, last)
	assertSameResponse(t, "list", getMirrored(t, weir, exact), upstream.Get(t, exact))
	assertSameStream(t, fmt.Sprintf("%s?watch=1&resourceVersion=%d&labelSelector=numbers", path, from), weir, upstream)
}

// TestPG12_CraftedTokenReadsNothingElse sends continue tokens that no server issued.
func TestPG12_CraftedTokenReadsNothingElse(t *testing.T) {
	t.Parallel()
	weir, upstream := weirClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
	rv := parseList(t, weir.Get(t, configMaps.collectionPath("lock")+"?resourceVersion=0").Body).RV()
	for _, start := range []string{"a", "/a", "m/\\u0000", "../lock-a/a", "lock/levels", "/../../secrets/lock/key", "zzz", "/", ".", "levels\\u0000", "//levels"} {
		for _, revision := range []int64{int64(rv), -1, -7, 0} {
			path := fmt.Sprintf("%s?continue=%s", configMaps.collectionPath("lock"), encodeToken(revision, start))
			got, want := weir.Must(t, client.Request{Path: path}), upstream.Must(t, client.Request{Path: path})
			if revision < 0 { // a negative revision means the latest, which varies
				got, want = maskVolatileFields(got), maskVolatileFields(want)
			}
			assertSameResponse(t, fmt.Sprintf("start %q at %d", start, revision), got, want)
		}
	}
}

// TestRL06_UnwatchableResources compares the errors for resources that do not support list or watch.
func TestRL06_UnwatchableResources(t *testing.T) {
	t.Parallel()
	weir, upstream := weirClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
	for _, path := range []string{
		"/api/v1/componentstatuses?watch=1", "/apis/authorization.k8s.io/v1/subjectaccessreviews?resourceVersion=0",
		"/apis/authorization.k8s.io/v1/subjectaccessreviews?watch=1", "/api/v1/namespaces/lock/bindings?watch=1&resourceVersion=0",
	} {
		request := client.Request{Path: path}
		assertSameResponse(t, path, weir.Must(t, request), upstream.Must(t, request))
	}
}

// TestRL08_DiscoveryHonorsETags checks that discovery and OpenAPI requests with a matching ETag return 304.
// It runs alone: an apiserver takes seconds of CPU time to rebuild /openapi/v2 after each change of a CRD.
func TestRL08_DiscoveryHonorsETags(t *testing.T) {
	const aggregated = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
	weir := weirClient(t, cluster.AdminToken)
	for _, r := range []client.Request{
		{Path: "/apis", Header: http.Header{"Accept": {aggregated}}}, {Path: "/api", Header: http.Header{"Accept": {aggregated}}},
		{Path: "/openapi/v2"}, {Path: "/openapi/v3/api/v1"},
	} {
		// Retry: the document may change in between, and two apiservers may briefly disagree.
		wait.Eventually(t, r.Path+" is not sent twice", 2*time.Minute, func() error {
			first := weir.Must(t, r)
			again := client.Request{Path: r.Path, Header: http.Header{"If-None-Match": {first.Header.Get("Etag")}}}
			if accept := r.Header.Get("Accept"); accept != "" {
				again.Header.Set("Accept", accept)
			}
			if response := weir.Must(t, again); response.Status != http.StatusNotModified {
				return fmt.Errorf("ETag %q: status %d", first.Header.Get("Etag"), response.Status)
			}
			return nil
		})
	}
}

// TestSH07_NamespaceRangesOfClusterScopedObjects checks that cluster-scoped objects all fall into the range
// that contains the hash of the empty namespace.
func TestSH07_NamespaceRangesOfClusterScopedObjects(t *testing.T) {
	t.Parallel()
	weir := mirrorClient(t, cluster.AdminToken)
	for _, path := range []string{"/api/v1/nodes", "/apis/metering.weir.test/v1/depots"} {
		rv := parseList(t, getMirrored(t, weir, path+"?resourceVersion=0").Body).RV()
		for _, field := range []string{"namespace", "uid"} {
			assertPartition(t, fmt.Sprintf("%s?resourceVersion=%d&resourceVersionMatch=Exact", path, rv), partition(field, 4))
		}
	}
}

// TestSH10_EquivalentShardSelectorSpellings sends equivalent spellings of one shard selector.
func TestSH10_EquivalentShardSelectorSpellings(t *testing.T) {
	t.Parallel()
	weir, reference := mirrorClient(t, cluster.AdminToken), gatedClient(t)
	rv := parseList(t, getMirrored(t, weir, configMaps.collectionPath("lock")+"?resourceVersion=0").Body).RV()
	half := partition("uid", 2)[1].String()
	for _, spelling := range []string{
		url.QueryEscape(half), url.PathEscape(half), "%20" + url.QueryEscape(half) + "%0A",
		url.QueryEscape(half) + "&shardSelector=x",
		"shardRange(object.metadata.uid,'0x8000000000000000','0x10000000000000000')",
		"shardRange(object.metadata.uid,%220x8000000000000000%22,%220x10000000000000000%22)",
		"(shardRange(object.metadata.uid,'0x8000000000000000','0xc000000000000000')%7C%7CshardRange(object.metadata.uid,'0xc000000000000000','0x10000000000000000'))",
	} {
		path := fmt.Sprintf("%s?resourceVersion=%d&resourceVersionMatch=Exact&shardSelector=%s", configMaps.collectionPath("lock"), rv, spelling)
		assertSameResponse(t, spelling, getMirrored(t, weir, path), reference.Get(t, path))
	}
}

// TestCL08_ManyWatchesOfOneClient opens more streams than an apiserver allows on one connection.
func TestCL08_ManyWatchesOfOneClient(t *testing.T) {
	t.Parallel()
	const watches = 300
	ns := createNamespace(t)
	weir, upstream := mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
	from := createFirstObject(t, configMaps, ns)
	var streams []*client.Stream
	for range watches {
		streams = append(streams, watchMirrored(t, weir, fmt.Sprintf("%s?watch=1&resourceVersion=%d", configMaps.collectionPath(ns), from)))
	}
	rv := write(t, upstream, http.MethodPost, configMaps.collectionPath(ns), configMaps.object("seen", ""))
	for i, stream := range streams {
		if event := stream.Must(t, waitTimeout); event.Meta().RV() != rv {
			t.Errorf("watch %d got %s", i, event.Line)
		}
	}
}
