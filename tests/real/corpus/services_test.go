// Tests of the Service and Pod proxy subresources.

package corpus

import (
	"bytes"
	"fmt"
	"net/http"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/compare"
	"weir.dev/tests/real/internal/wait"
)

const (
	quayNamespace = "/api/v1/namespaces/quay"
	appProxyPath  = quayNamespace + "/services/app:main/proxy"
)

// TestPF05_ServiceProxySubresource sends requests to an echo server through the proxy subresources.
func TestPF05_ServiceProxySubresource(t *testing.T) {
	serveApp(t)
	p := newComparer(t)
	direct, err := p.client(plane.A.Direct(), "admin")
	if err != nil {
		t.Fatal(err)
	}
	weir, err := p.client(plane.Weir.Endpoint(0), "admin")
	if err != nil {
		t.Fatal(err)
	}
	wait.Eventually(t, "the service is served", wait.Timeout, func() error {
		response, err := direct.Send(t.Context(), client.Request{Path: appProxyPath + "/"})
		if err == nil && response.Status != http.StatusOK {
			err = fmt.Errorf("%d %s", response.Status, response.Body)
		}
		return err
	})
	for _, r := range []client.Request{
		{Path: appProxyPath}, {Path: appProxyPath + "/"}, {Path: appProxyPath + "/a%2Fb/c%20d?x=1&x=2&limit=5&watch=1&empty="},
		{Path: appProxyPath + "//a/../b?resourceVersion=0&labelSelector=%zz"}, {Path: appProxyPath + "/api/v1/pods?resourceVersion=0"},
		{Path: quayNamespace + "/services/http:app:main/proxy/named"}, {Path: quayNamespace + "/services/app:80/proxy/numbered"},
		{Path: quayNamespace + "/services/app:9/proxy/"}, {Path: quayNamespace + "/services/nobody/proxy/"}, {Path: quayNamespace + "/services/https:app:main/proxy/"},
		{Path: quayNamespace + "/pods/app:8080/proxy/pod"}, {Path: quayNamespace + "/pods/app:9/proxy/"},
		{Path: appProxyPath + "/page"}, {Path: appProxyPath + "/moved"}, {Path: appProxyPath + "/broken"},
		{Path: appProxyPath, Header: http.Header{"Accept": {"text/html"}, "X-Own": {"one", "two"}, "Cookie": {"a=b"}, "Accept-Encoding": {"gzip"}}},
		{Method: http.MethodHead, Path: appProxyPath + "/head"}, {Method: http.MethodOptions, Path: appProxyPath + "/options"},
		{Method: http.MethodPost, Path: appProxyPath + "/post", Body: []byte("\x00\xffbytes")},
		{Method: http.MethodPut, Path: appProxyPath + "/put?dryRun=All", Body: bytes.Repeat([]byte("x"), 100_000)},
		{Method: http.MethodPatch, Path: appProxyPath + "/patch", Body: []byte("{}"), Header: http.Header{"Content-Type": {"text/x-own"}}},
		{Method: http.MethodDelete, Path: appProxyPath + "/delete", Body: []byte("why")},
	} {
		want, got := compare.Normalize(toCompareResponse(direct.Must(t, r)), 0), compare.Normalize(toCompareResponse(weir.Must(t, r)), 0)
		for _, problem := range compare.Differences(want, got) {
			t.Errorf("%s %s: %s", r.Method, r.Path, problem)
		}
	}
}

func toCompareResponse(response client.Response) compare.Response {
	return compare.Response{Status: response.Status, Header: response.Header, Body: response.Body, Ended: true}
}

// serveApp creates a Service, Pod and EndpointSlice that point to the backend.
func serveApp(t *testing.T) {
	t.Helper()
	admin := plane.Upstream(cluster.AdminToken, defaultUserAgent)
	defer admin.Close()
	for _, step := range []struct{ method, path, body string }{
		{http.MethodPost, "/api/v1/namespaces", `{"metadata":{"name":"quay"}}`},
		{http.MethodPost, quayNamespace + "/pods", `{"metadata":{"name":"app"},"spec":{"nodeName":"plot-1","containers":[{"name":"main","image":"weir.test/app:1"}]}}`},
		{http.MethodPatch, quayNamespace + "/pods/app/status", `{"status":{"phase":"Running","podIP":"` + backendIP + `","podIPs":[{"ip":"` + backendIP + `"}]}}`},
		{http.MethodPost, quayNamespace + "/services", `{"metadata":{"name":"app"},"spec":{"ports":[{"name":"main","port":80,"targetPort":8080}]}}`},
		{http.MethodPost, "/apis/discovery.k8s.io/v1/namespaces/quay/endpointslices", `{"metadata":{"name":"app-1","labels":{"kubernetes.io/service-name":"app"}},
			"addressType":"IPv4","ports":[{"name":"main","port":8080}],"endpoints":[{"addresses":["` + backendIP + `"],"conditions":{"ready":true},
			"targetRef":{"kind":"Pod","namespace":"quay","name":"app"}}]}`},
	} {
		if _, err := admin.Write(t.Context(), step.method, step.path, []byte(step.body)); err != nil {
			t.Fatal(err)
		}
	}
}
