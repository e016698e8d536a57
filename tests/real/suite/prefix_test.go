// Tests of the shard prefix with raw requests and with the real kubectl.

package suite

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// underPrefix returns the endpoint with a shard prefix in its URL.
func underPrefix(at client.Endpoint, names string, index, count int) client.Endpoint {
	at.URL += fmt.Sprintf("/shards/%s/%d-of-%d", names, index, count)
	return at
}

func TestPartsUnderAPrefixEqualTheApiserversShards(t *testing.T) {
	t.Parallel()
	requireWeir(t)
	ns, reference := createNamespace(t), gatedClient(t)
	for _, k := range testResources {
		populate(t, k, ns, 18)
		for index, r := range partition("uid", 3) {
			// A short name from the built-in table, and a kind that only discovery knows.
			weir := mirrorClientAt(t, underPrefix(endpoint(t), "cm,Gauge", index, 3), cluster.AdminToken)
			want := namesIn(objectsOf(t, reference.Get(t, k.collectionPath(ns)+"?"+r.query())), wholeSpace)
			var paged []client.Object
			for token, isFirst := "", true; isFirst || token != ""; isFirst = false {
				page := getMirrored(t, weir, k.collectionPath(ns)+"?limit=4&continue="+token)
				assertShardInfo(t, page, r)
				paged, token = append(paged, objectsOf(t, page)...), parseList(t, page.Body).Metadata.Continue
			}
			var watched []client.Object
			legacy := watchMirrored(t, weir, client.CollectionPath(k.root+"/watch", ns, k.plural)+"?resourceVersion=0")
			for _, event := range legacy.Take(t, len(want), waitTimeout) {
				watched = append(watched, event.Meta())
			}
			for _, got := range [][]string{namesIn(paged, wholeSpace), namesIn(watched, wholeSpace)} {
				if !slices.Equal(got, want) {
					t.Errorf("part %d of %s: %v, want %v", index, k.plural, got, want)
				}
			}
		}
	}
}

func TestRefusalsUnderAPrefix(t *testing.T) {
	t.Parallel()
	requireWeir(t)
	at, maps := underPrefix(endpoint(t), "configmaps", 0, 2), configMaps.collectionPath("lock")
	weir := mirrorClientAt(t, at, cluster.AdminToken)
	assertRefusal(t, weir, client.Request{Path: maps, Header: impersonated}, http.StatusNotAcceptable, "impersonated")
	assertRefusal(t, weir, client.Request{Path: maps, Header: http.Header{"Accept": {"application/yaml"}}}, http.StatusNotAcceptable, "NotAcceptable")
	assertRefusal(t, weir, client.Request{Path: "/api/v1/namespaces/lock/pods/../configmaps"}, http.StatusBadRequest, "dot segment")
	assertRefusal(t, weir, client.Request{Path: "/api/v1/namespaces/lock%2Fconfigmaps"}, http.StatusNotAcceptable, "mirrors only")
	withoutOrigin := browserHeaders()
	withoutOrigin.Del("Origin")
	for _, c := range []struct {
		path   string
		header http.Header
		status int
	}{
		{maps + "?watch=1", browserHeaders(), http.StatusSwitchingProtocols},
		// After a 200, a client such as fabric8 watches over plain HTTP.
		{maps + "?watch=1", withoutOrigin, http.StatusOK},
		{"/api/v1/namespaces/lock/pods/pump/exec?command=ls&stdout=1", browserHeaders(), http.StatusForbidden},
	} {
		if _, response, err := webSocket(t, at, c.path, c.header); response == nil || response.StatusCode != c.status {
			t.Errorf("WebSocket to %s: %v (%v), want %d", c.path, response, err, c.status)
		}
	}
	assertRefusal(t, clientAt(t, at, cluster.BobToken), client.Request{Path: maps}, http.StatusForbidden, "cannot list")
	// The apiserver is asked for one object, since it may have to answer 404.
	unknown := clientAt(t, underPrefix(endpoint(t), "pods,podz", 0, 2), cluster.AdminToken)
	assertRefusal(t, unknown, client.Request{Path: maps}, http.StatusBadRequest, "podz")
}

func TestAnAbsentKindUnderAPrefixFailsNothingElse(t *testing.T) {
	t.Parallel()
	requireWeir(t)
	at := underPrefix(endpoint(t), "cm,gauges.metering.weir.test,absent.metering.weir.test,absentee.metering.weir.test", 0, 2)
	weir, upstream := clientAt(t, at, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
	assertShardInfo(t, getMirrored(t, weir, configMaps.collectionPath("lock")), partition("uid", 2)[0])
	for _, path := range []string{
		"/version",
		"/api/v1/namespaces/lock/secrets",
		"/apis/metering.weir.test/v1/absent",
		"/apis/metering.weir.test/v1/absent?watch=1",
		"/apis/metering.weir.test/v1/absentees",
		"/apis/metering.weir.test/v9/gauges",
		"/api/v9/configmaps",
	} {
		request := client.Request{Path: path}
		if got, want := weir.Must(t, request), upstream.Must(t, request); got.Status != want.Status {
			t.Errorf("%s: %d %s, but the apiserver says %d", path, got.Status, got.Body, want.Status)
		}
	}
}

// The shard nodes refuse each version at nearly the same moment. A race among their answers shows in about one of a
// thousand, so raise WEIR_REQUESTS to look for one.
func TestAbsentVersionsUnderAPrefixAreNotFound(t *testing.T) {
	t.Parallel()
	requireWeir(t)
	weir := clientAt(t, underPrefix(endpoint(t), "gauges.metering.weir.test", 0, 2), cluster.AdminToken)
	for i := range modes.Count(t, "WEIR_REQUESTS", 1, 10) {
		path := fmt.Sprintf("/apis/metering.weir.test/v%d/gauges", 10+i)
		assertRefusal(t, weir, client.Request{Path: path}, http.StatusNotFound, "404 page not found")
	}
}

func TestKubectlUnderAPrefix(t *testing.T) {
	t.Parallel()
	requireWeir(t)
	ns, halves := createNamespace(t), partition("uid", 2)
	k := kubectlFor(t, underPrefix(endpoint(t), "configmaps,gauges.metering.weir.test", 0, 2))
	var elsewhere string
	// Config maps have a Table mirror. For gauges, kubectl gets JSON and prints it itself.
	for _, kind := range testResources {
		populate(t, kind, ns, 24)
		all := objectsOf(t, upstreamClient(t, cluster.AdminToken).Get(t, kind.collectionPath(ns)))
		var got []string
		for line := range strings.Lines(k.run("", "get", kind.plural, "-n", ns, "--no-headers")) {
			got = append(got, strings.Fields(line)[0])
		}
		if want := namesIn(all, halves[0]); !slices.Equal(got, want) {
			t.Errorf("kubectl get %s: %v, want %v", kind.plural, got, want)
		}
		elsewhere = kind.plural + "/" + namesIn(all, halves[1])[0]
	}
	k.run("", "get", elsewhere, "-n", ns)
	k.run("", "auth", "can-i", "list", "pods")
	k.run("", "explain", "gauges.spec")
	for args, want := range map[string]string{
		"wait --for=delete --timeout=2s " + elsewhere: "timed out",
		"delete " + elsewhere:                         "shard prefix is read-only",
	} {
		out, err := k.command(t.Context(), append(strings.Fields(args), "-n", ns)...).CombinedOutput()
		// On a slow machine the timeout of `wait` may expire in its first request.
		isLate := want == "timed out" && strings.Contains(string(out), "deadline")
		if err == nil || !strings.Contains(string(out), want) && !isLate {
			t.Errorf("kubectl %s: %v, %s; want %q", args, err, out, want)
		}
	}
}
