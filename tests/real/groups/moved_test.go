// Tests of a group that moves between servers.

package groups

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/wait"
)

const (
	movedGroup  = "moved.weir.test"
	movedThings = "/apis/" + movedGroup + "/v1/things"
	apiService  = "/apis/apiregistration.k8s.io/v1/apiservices/v1." + movedGroup
)

const thingsCRD = `{"metadata":{"name":"things.moved.weir.test"},"spec":{"group":"moved.weir.test","scope":"Cluster",
	"names":{"plural":"things","singular":"thing","kind":"Thing","listKind":"ThingList"},
	"versions":[{"name":"v1","served":true,"storage":true,"schema":{"openAPIV3Schema":{"type":"object"}}}]}}`

// startAggregatedServer starts an aggregated API server for the group, with its own object and revision.
func startAggregatedServer(t *testing.T) (server *httptest.Server, port int) {
	t.Helper()
	responses := map[string]string{
		"/apis/" + movedGroup + "/v1": `{"kind":"APIResourceList","apiVersion":"v1","groupVersion":"moved.weir.test/v1","resources":[
			{"name":"things","singularName":"thing","namespaced":false,"kind":"Thing","verbs":["get","list","watch"]}]}`,
		movedThings: `{"kind":"ThingList","apiVersion":"moved.weir.test/v1","metadata":{"resourceVersion":"7"},"items":[
			{"kind":"Thing","apiVersion":"moved.weir.test/v1","metadata":{"name":"theirs","uid":"u","resourceVersion":"5"}}]}`,
	}
	server = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, isKnown := responses[r.URL.Path]
		if !isKnown || r.URL.Query().Has("watch") {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, body)
	}))
	t.Cleanup(server.Close)
	address, err := url.Parse(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	if port, err = strconv.Atoi(address.Port()); err != nil {
		t.Fatal(err)
	}
	return server, port
}

// write sends an object or a merge patch.
func write(t *testing.T, admin *client.Client, method, path, body string) {
	t.Helper()
	if _, err := admin.Write(t.Context(), method, path, []byte(body)); err != nil {
		t.Fatal(err)
	}
}

// pollUntil lists things until the response has the status and contains holds.
func pollUntil(t *testing.T, description string, c *client.Client, status int, substring string) client.Response {
	t.Helper()
	var last client.Response
	wait.Eventually(t, description, waitTimeout, func() error {
		response, err := getWithTimeout(t, c, movedThings+"?resourceVersion=0")
		if err == nil && (response.Status != status || !bytes.Contains(response.Body, []byte(substring))) {
			err = fmt.Errorf("%d %s", response.Status, client.Excerpt(response.Body))
		}
		last = response
		return err
	})
	return last
}

// TestRL05_AGroupMovesBetweenServers moves a group version from a CRD to an aggregated server while the CRD
// remains, stops that server, and moves the group back. weir must drop its mirror and end its watches as soon
// as upstream stops serving the CRD.
func TestRL05_AGroupMovesBetweenServers(t *testing.T) {
	t.Parallel()
	upstream := newClientPair(t).upstream
	write(t, upstream, http.MethodPost, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", thingsCRD)
	pollUntil(t, "upstream serves things", upstream, http.StatusOK, `"items"`)
	write(t, upstream, http.MethodPost, movedThings, `{"apiVersion":"moved.weir.test/v1","kind":"Thing","metadata":{"name":"ours"}}`)
	weir := startOwnWeir(t, "moved", "configmaps", "things."+movedGroup)
	list := pollUntil(t, "weir serves things", weir, http.StatusOK, `"ours"`)
	if !isMirrored(list) {
		t.Fatalf("things: by %q", list.Header.Get(client.AnsweredByHeader))
	}
	watch := weir.MustWatch(t, movedThings+"?watch=1&resourceVersion=0")
	watch.Must(t, waitTimeout)

	server, port := startAggregatedServer(t)
	write(t, upstream, http.MethodPost, "/api/v1/namespaces/default/services", fmt.Sprintf(
		`{"metadata":{"name":"extension"},"spec":{"type":"ExternalName","externalName":"localhost","ports":[{"port":%d}]}}`, port))
	write(t, upstream, http.MethodPatch, apiService, fmt.Sprintf(`{"metadata":{"labels":{"kube-aggregator.kubernetes.io/automanaged":null}},
		"spec":{"insecureSkipTLSVerify":true,"service":{"namespace":"default","name":"extension","port":%d}}}`, port))
	pollUntil(t, "upstream routes to the aggregated server", upstream, http.StatusOK, `"theirs"`)
	pollUntil(t, "weir serves the aggregated server's objects", weir, http.StatusOK, `"theirs"`)
	for _, query := range []string{"", "?resourceVersion=0", "?limit=1"} {
		weirResult, upstreamResult := weir.Get(t, movedThings+query), upstream.Get(t, movedThings+query)
		if !bytes.Equal(weirResult.Body, upstreamResult.Body) || client.FromMirror(weirResult.Header) {
			t.Errorf("things%s: by %q\n%s\nupstream\n%s", query, weirResult.Header.Get(client.AnsweredByHeader), weirResult.Body, upstreamResult.Body)
		}
	}
	if !shared.Weir.Plain { // upstream leaves the watch open but idle
		if events, err := watch.ReadAll(waitTimeout); err != nil || len(events) > 1 {
			t.Errorf("the watch: %v after %v", err, events)
		}
	}

	server.Close()
	pollUntil(t, "upstream reports the aggregated server unavailable", upstream, http.StatusServiceUnavailable, "")
	pollUntil(t, "weir reports the aggregated server unavailable", weir, http.StatusServiceUnavailable, "")
	if response, err := getWithTimeout(t, weir, "/api/v1/configmaps?resourceVersion=0"); err != nil || !isMirrored(response) {
		t.Errorf("config maps: %v, by %q", err, response.Header.Get(client.AnsweredByHeader))
	}

	write(t, upstream, http.MethodDelete, apiService, "")
	pollUntil(t, "upstream serves the CRD again", upstream, http.StatusOK, `"ours"`)
	pollUntil(t, "weir serves the CRD again", weir, http.StatusOK, `"ours"`)
	write(t, upstream, http.MethodPost, movedThings, `{"apiVersion":"moved.weir.test/v1","kind":"Thing","metadata":{"name":"later"}}`)
	pollUntil(t, "weir serves later changes", weir, http.StatusOK, `"later"`)
}
