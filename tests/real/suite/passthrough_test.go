// Tests of forwarded requests and authorization.

package suite

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// TestPF04_WritesAreForwardedUnchanged sends each type of write through weir and compares the response with
// the object that upstream stored.
func TestPF04_WritesAreForwardedUnchanged(t *testing.T) {
	t.Parallel()
	ns := createNamespace(t)
	weir, upstream := weirClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
	collection := configMaps.collectionPath(ns)
	one := collection + "/one"
	body := func(content, text string) client.Request {
		return client.Request{Header: http.Header{"Content-Type": {content}}, Body: []byte(text)}
	}
	steps := []struct {
		method, path, content, body string
	}{
		{"POST", collection, "application/json", string(configMaps.object("one", `"a":"1"`))},
		{"POST", collection + "?dryRun=All", "application/json", string(configMaps.object("dry", `"a":"1"`))},
		{"POST", collection, "application/yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: two}\n"},
		{"PATCH", one, "application/merge-patch+json", `{"data":{"x":"<&>"}}`},
		{"PATCH", one, "application/json-patch+json", `[{"op":"add","path":"/data/y","value":"z"}]`},
		{"PATCH", one, "application/strategic-merge-patch+json", `{"metadata":{"labels":{"b":"2"}}}`},
		{"PATCH", one + "?fieldManager=suite&force=true", "application/apply-patch+yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: one}\ndata: {q: r}\n"},
	}
	for _, s := range steps {
		request := body(s.content, s.body)
		request.Method, request.Path = s.method, s.path
		response := weir.Must(t, request)
		assertPassthrough(t, s.method+" "+s.path, response.Header)
		if response.Status >= 300 {
			t.Errorf("%s %s (%s): %d %s", s.method, s.path, s.content, response.Status, client.Excerpt(response.Body))
		}
		if s.path != collection && !strings.Contains(s.path, "dryRun") {
			assertSameResponse(t, s.content, response, upstream.Get(t, one))
		}
	}
	rejected := client.Request{Method: http.MethodPost, Path: collection, Header: http.Header{"Content-Type": {"application/json"}}, Body: configMaps.object("one", "")}
	assertSameResponse(t, "creating an existing object", weir.Must(t, rejected), upstream.Must(t, rejected))
	deleted := weir.Must(t, client.Request{Method: http.MethodDelete, Path: collection + "?labelSelector=b", Body: []byte(`{"propagationPolicy":"Background"}`)})
	if deleted.Status != http.StatusOK {
		t.Errorf("deletecollection: %d %s", deleted.Status, client.Excerpt(deleted.Body))
	}
	if left := parseList(t, upstream.Get(t, collection).Body); len(left.Items) != 1 {
		t.Errorf("%d objects are left, want one", len(left.Items))
	}
	head := client.Request{Method: http.MethodHead, Path: "/api/v1/namespaces/lock/pods/pump"}
	assertSameResponse(t, "HEAD", weir.Must(t, head), upstream.Must(t, head))
}

// TestPF04_UpstreamRejectsOversizedBodies sends one body above upstream's 3 MiB limit and one just
// below the ConfigMap size limit.
func TestPF04_UpstreamRejectsOversizedBodies(t *testing.T) {
	t.Parallel()
	ns := createNamespace(t)
	weir, upstream := weirClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
	for _, size := range []int{1_000_000, 4 << 20} {
		var responses []client.Response
		for i, c := range []*client.Client{weir, upstream} {
			body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"large-%d-%d"},"data":{"a":%q}}`, size, i, strings.Repeat("x", size))
			header := http.Header{"Content-Type": {"application/json"}}
			responses = append(responses, c.Must(t, client.Request{Method: http.MethodPost, Path: configMaps.collectionPath(ns), Header: header, Body: body}))
		}
		if got, want := responses[0].Status, responses[1].Status; got != want {
			t.Errorf("%d bytes: status %d, upstream %d", size, got, want)
		}
		if size > 1_000_000 {
			if responses[0].Status != http.StatusRequestEntityTooLarge {
				t.Errorf("%d bytes: %d", size, responses[0].Status)
			}
			assertSameResponse(t, "a body that is too large", responses[0], responses[1])
		}
	}
}

// TestAuditIDReachesUpstream also checks that upstream logs the client's own user name and user agent.
func TestAuditIDReachesUpstream(t *testing.T) {
	t.Parallel()
	weir := weirClient(t, cluster.ReaderToken)
	response := weir.Must(t, client.Request{Path: configMaps.collectionPath("lock") + "/names", Header: http.Header{"Audit-ID": {"suite-marks-this"}}})
	if response.Status != http.StatusOK {
		t.Errorf("%d %s", response.Status, client.Excerpt(response.Body))
	}
	if got := response.Header.Values("Audit-Id"); fmt.Sprint(got) != "[suite-marks-this]" {
		t.Errorf("Audit-Id is %q", got)
	}
	seen := auditedRequests(t, audit.Filter{AgentPrefix: weir.Agent})
	if len(seen) != 1 || seen[0].User.Username != "reader" {
		t.Errorf("upstream saw %v, want one request of reader", seen)
	}
}

// passthroughPaths are requests that only upstream can serve. weir must forward the responses unchanged.
var passthroughPaths = []string{
	"/apis", "/apis/apps", "/apis/apps/v1", "/api/v1", "/version", "/nothing", "/apis/none.test/v1/things",
	"/api/v1/namespaces/lock/pods/pump", "/api/v1/namespaces/lock/pods/absent", "/apis/apps/v1/namespaces/lock/deployments/pump/scale",
	"/api/v1/namespaces/lock/pods/pump/status", "/api/v1/namespaces/lock/pods/pump/log", "/api/v1/componentstatuses?watch=1",
	"/api/v1/namespaces/lock/events", "/api/v1/namespaces/lock/configmaps/absent?resourceVersion=0", "/api/v1/namespaces/lock/pods/pump?pretty=1",
	"/apis/metering.weir.test/v1/namespaces/lock/gauges/absent", "/api/v1/namespaces/lock/services/http:pump:80/proxy/a%2Fb?x=1&x=2&limit=5",
}

// TestPF05_PassthroughResponsesMatchUpstream compares responses that never come from a mirror.
func TestPF05_PassthroughResponsesMatchUpstream(t *testing.T) {
	t.Parallel()
	for _, path := range passthroughPaths {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			weir, upstream := weirClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
			got := weir.Must(t, client.Request{Path: path})
			assertPassthrough(t, path, got.Header)
			assertSameResponse(t, path, maskVolatileFields(got), maskVolatileFields(upstream.Must(t, client.Request{Path: path})))
		})
	}
}

// maskVolatileFields masks a list's resourceVersions and continue token, which may differ between two requests.
func maskVolatileFields(a client.Response) client.Response {
	if strings.HasPrefix(string(a.Body), `{"kind":"PodList"`) || strings.Contains(string(a.Body[:min(len(a.Body), 40)]), "List") {
		a.Body = withoutToken(revision.ReplaceAll(a.Body, []byte(`"resourceVersion":"…"`)))
	}
	return a
}

// TestNG12_BrowsersGetIndentedLists uses the user agents for which upstream pretty-prints by default.
func TestNG12_BrowsersGetIndentedLists(t *testing.T) {
	t.Parallel()
	weir, upstream := mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
	rv := parseList(t, getMirrored(t, weir, configMaps.collectionPath("lock")+"?resourceVersion=0").Body).RV()
	for _, userAgent := range []string{"curl/8.1", "Wget/1.2", "Mozilla/5.0 (X11)", "Mozilla/4.0", "curly", "xcurl"} {
		for _, pretty := range []string{"", "&pretty", "&pretty=", "&pretty=0", "&pretty=t", "&pretty=yes", "&notpretty=1"} {
			request := client.Request{
				Path:   fmt.Sprintf("%s?resourceVersion=%d&resourceVersionMatch=Exact%s", configMaps.collectionPath("lock"), rv, pretty),
				Header: http.Header{"User-Agent": {userAgent}},
			}
			assertSameResponse(t, userAgent+pretty, weir.Must(t, request), upstream.Must(t, request))
		}
	}
}

// forbidden are requests that Bob is not authorized to make. A mirror would otherwise serve most of them.
var forbidden = []string{
	"/api/v1/configmaps?resourceVersion=0", "/api/v1/namespaces/lock/configmaps?resourceVersion=0", "/api/v1/namespaces/lock/configmaps",
	"/api/v1/namespaces/lock/configmaps?watch=1&resourceVersion=0", "/api/v1/watch/namespaces/lock/configmaps?resourceVersion=0",
	"/api/v1/namespaces/lock/secrets?resourceVersion=0&pretty=1", "/api/v1/namespaces/lock/secrets?fieldSelector=metadata.name%3Dkey&resourceVersion=0",
	"/api/v1/namespaces/lock/secrets/key?resourceVersion=0", "/apis/metering.weir.test/v1/depots?resourceVersion=0&limit=abc",
	"/apis/metering.weir.test/v1/namespaces/lock/gauges?watch=1&resourceVersion=0&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true",
	"/api/v1/namespaces//pods?resourceVersion=0", "/api/v1/namespaces/lock%2Fpods?resourceVersion=0", "/api/v1/namespaces/lock/./secrets?resourceVersion=0",
	"/api/v1/namespaces/x/../lock/secrets?resourceVersion=0", "/api/v1//namespaces/lock/secrets?resourceVersion=0", "/api/v1/namespaces/lock/secrets/?resourceVersion=0",
}

// TestAU12_UnauthorizedRequestsGetNoData sends unauthorized and unauthenticated requests, with canonical and non-canonical
// paths.
func TestAU12_UnauthorizedRequestsGetNoData(t *testing.T) {
	upstream, mirror := upstreamClient(t, cluster.BobToken), weirClient(t, cluster.BobToken)
	for _, path := range forbidden {
		request := client.Request{Path: path}
		want := upstream.Must(t, request)
		if want.Status < 300 {
			t.Fatalf("upstream lets bob read %s", path)
		}
		got := mirror.Must(t, request)
		assertSameResponse(t, path, got, want)
		if client.FromMirror(got.Header) {
			t.Errorf("%s: a mirror served bob", path)
		}
	}
	for _, token := range []string{"wrong", ""} {
		for _, path := range forbidden {
			request := client.Request{Path: path}
			unauthenticated, reference := weirClient(t, token), upstreamClient(t, token)
			assertSameResponse(t, fmt.Sprintf("token %q, %s", token, path), unauthenticated.Must(t, request), reference.Must(t, request))
		}
	}
}

// TestAuthorizedUserIsServedFromMirror checks that an authorized user is served from the mirror. Without the
// local authorizer, that takes an access review under the user's own name.
func TestAuthorizedUserIsServedFromMirror(t *testing.T) {
	t.Parallel()
	const path = "/api/v1/namespaces/lock/configmaps?resourceVersion=0"
	weir := mirrorClient(t, cluster.ReaderToken)
	getMirrored(t, weir, path)
	watchMirrored(t, weir, path+"&watch=1&timeoutSeconds=1")
	if plane.Weir.Plain {
		return
	}
	reviewing, err := plane.StartMeasured(t.Context(), "reviewing", []string{"configmaps"}, "--upstream-authorizers", "none")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(reviewing.Kill)
	reader := client.New(reviewing.Endpoint(0), cluster.ReaderToken, uniqueUserAgent(t, "reviewed"))
	t.Cleanup(reader.Close)
	since := time.Now()
	getMirrored(t, reader, path)
	reviews := audit.From(auditedRequests(t, audit.Filter{User: "reader", Since: since, Resource: "selfsubjectaccessreviews"}), audit.Review)
	if len(reviews) == 0 {
		t.Error("no access review for the reader reached upstream")
	}
}

// TestAU01_AU02_IdentityHeadersChangeNothing sends impersonation and front-proxy headers, with and without
// permission to use them.
func TestAU01_AU02_IdentityHeadersChangeNothing(t *testing.T) {
	t.Parallel()
	for _, token := range []string{cluster.BobToken, cluster.AdminToken, cluster.ReaderToken} {
		weir, upstream := weirClient(t, token), upstreamClient(t, token)
		for _, header := range []http.Header{
			{"Impersonate-User": {"admin"}, "Impersonate-Group": {"system:masters"}},
			{"Impersonate-User": {"bob"}},
			{"Impersonate-User": {"reader"}, "Impersonate-Group": {"readers"}},
			{"X-Remote-User": {"admin"}, "X-Remote-Group": {"system:masters"}},
			{"Impersonate-Group": {"system:masters"}},
		} {
			for _, path := range []string{"/api/v1/namespaces/lock/secrets?resourceVersion=0", "/api/v1/namespaces/lock/secrets/key"} {
				request := client.Request{Path: path, Header: header}
				description := fmt.Sprintf("%s %v %s", token, header, path)
				assertSameResponse(t, description, maskVolatileFields(weir.Must(t, request)), maskVolatileFields(upstream.Must(t, request)))
			}
		}
	}
}

// TestCS03_ConsistentListObservesPrecedingWrite checks that consistent lists and gets observe the preceding write.
func TestCS03_ConsistentListObservesPrecedingWrite(t *testing.T) {
	t.Parallel()
	for _, k := range testResources {
		ns := createNamespace(t)
		weir, upstream := weirClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
		write(t, upstream, http.MethodPost, k.collectionPath(ns), k.object("fresh", ""))
		for round := range 20 {
			patch := fmt.Appendf(nil, `{"metadata":{"labels":{"round":"%d"}}}`, round)
			acknowledged := write(t, upstream, http.MethodPatch, k.collectionPath(ns)+"/fresh", patch)
			list := parseList(t, weir.Get(t, k.collectionPath(ns)).Body)
			object, err := client.ParseObject(list.Items[0])
			if err != nil || list.RV() < acknowledged || object.RV() < acknowledged {
				t.Fatalf("%s: written at %d, a later list is at %d and has the object at %d (%v)", k.plural, acknowledged, list.RV(), object.RV(), err)
			}
			object, err = client.ParseObject(weir.Get(t, k.collectionPath(ns)+"/fresh").Body)
			if err != nil || object.RV() < acknowledged {
				t.Fatalf("%s: written at %d, got at %d (%v)", k.plural, acknowledged, object.RV(), err)
			}
		}
	}
}

// TestRL04_NewCRDIsServedImmediately creates a CRD while weir is running.
func TestRL04_NewCRDIsServedImmediately(t *testing.T) {
	t.Parallel()
	weir, upstream := weirClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
	definition := map[string]any{
		"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
		"metadata": map[string]any{"name": "fresh.metering.weir.test"},
		"spec": map[string]any{
			"group": "metering.weir.test", "scope": "Cluster", "names": map[string]any{"plural": "fresh", "kind": "Fresh"},
			"versions": []any{map[string]any{"name": "v1", "served": true, "storage": true, "schema": map[string]any{
				"openAPIV3Schema": map[string]any{"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}},
		},
	}
	body, err := json.Marshal(definition)
	if err != nil {
		t.Fatal(err)
	}
	write(t, upstream, http.MethodPost, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", body)
	// Wait for both apiservers first: weir may pass the write to either, and their delay does not count against it.
	for _, c := range []*client.Client{clientAt(t, plane.A.Direct(), cluster.AdminToken), upstream, weir} {
		wait.Eventually(t, c.Endpoint.Name+" serves the new CRD", waitTimeout, func() error {
			response, err := c.Send(t.Context(), client.Request{Path: "/apis/metering.weir.test/v1/fresh"})
			if err == nil && response.Status != http.StatusOK {
				err = fmt.Errorf("%d", response.Status)
			}
			return err
		})
	}
	write(t, weir, http.MethodPost, "/apis/metering.weir.test/v1/fresh", []byte(`{"apiVersion":"metering.weir.test/v1","kind":"Fresh","metadata":{"name":"one"}}`))
	if list := parseList(t, weir.Get(t, "/apis/metering.weir.test/v1/fresh?resourceVersion=0").Body); len(list.Items) > 1 {
		t.Errorf("%d objects, want 1", len(list.Items))
	}
}
