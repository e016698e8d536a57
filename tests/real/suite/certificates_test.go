// Tests of client certificate authentication.

package suite

import (
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"testing"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

const selfReviewPath = "/apis/authentication.k8s.io/v1/selfsubjectreviews"

// clientPair holds one user's clients for weir and for upstream.
type clientPair struct{ weir, upstream *client.Client }

func clientsWithCertificate(t *testing.T, cert cluster.ClientCertificate, token string) clientPair {
	t.Helper()
	certificate, err := plane.Certificate(cert)
	if err != nil {
		t.Fatal(err)
	}
	p := clientPair{
		client.NewWithCertificate(endpoint(t), certificate, token, uniqueUserAgent(t, "shown")),
		client.NewWithCertificate(plane.B.Direct(), certificate, token, uniqueUserAgent(t, "direct")),
	}
	t.Cleanup(p.weir.Close)
	t.Cleanup(p.upstream.Close)
	return p
}

// whoAmI returns the user info from a SelfSubjectReview, or the status code and body if it fails.
func whoAmI(t *testing.T, c *client.Client, header http.Header) any {
	t.Helper()
	all := http.Header{"Content-Type": {"application/json"}}
	for name, values := range header {
		all[name] = values
	}
	response := c.Must(t, client.Request{Method: http.MethodPost, Path: selfReviewPath, Header: all, Body: []byte(`{}`)})
	var review struct {
		Status struct {
			UserInfo map[string]any `json:"userInfo"`
		} `json:"status"`
	}
	if err := json.Unmarshal(response.Body, &review); response.Status != http.StatusCreated || err != nil {
		return fmt.Sprint(response.Status, string(response.Body))
	}
	if extra, _ := review.Status.UserInfo["extra"].(map[string]any); modes.IsOldest() {
		// Kubernetes 1.31 does not record a certificate's credential id. weir always does.
		if delete(extra, "authentication.kubernetes.io/credential-id"); len(extra) == 0 {
			delete(review.Status.UserInfo, "extra")
		}
	}
	return review.Status.UserInfo
}

// clientCertificates are the valid and invalid client certificates under test.
var clientCertificates = map[string]cluster.ClientCertificate{
	"admin":       {Name: "shown-admin", Groups: []string{"system:masters"}},
	"developer":   {Name: "shown-dev", Groups: []string{"devs", "a,b", "system:readers"}, UID: "7-7"},
	"named":       {Name: "Jörg: von und zu", Groups: []string{"größe"}},
	"nameless":    {Groups: []string{"system:masters"}},
	"anonymous":   {Name: "system:anonymous"},
	"expired":     {Name: "shown-admin", Groups: []string{"system:masters"}, Expired: true},
	"untrusted":   {Name: "shown-admin", Groups: []string{"system:masters"}, Issuer: cluster.UntrustedCA},
	"of a proxy":  {Name: "shown-admin", Groups: []string{"system:masters"}, Issuer: cluster.FrontProxyCA},
	"as a proxy":  {Name: "proxy", Groups: []string{"system:masters"}, Issuer: cluster.ClientCA},
	"node":        {Name: "system:node:shown", Groups: []string{"system:nodes"}},
	"of a reader": {Name: "reader", Groups: []string{"readers"}},
}

// TestAU13_CertificateUsersMatchUpstream compares each certificate's authenticated user and
// responses with upstream's: without a token, with a valid one, and with an invalid one.
func TestAU13_CertificateUsersMatchUpstream(t *testing.T) {
	t.Parallel()
	ns := createNamespace(t)
	for name, cert := range clientCertificates {
		for _, token := range []string{"", cluster.ReaderToken, "wrong"} {
			callers := clientsWithCertificate(t, cert, token)
			if weirResult, upstreamResult := whoAmI(t, callers.weir, nil), whoAmI(t, callers.upstream, nil); !reflect.DeepEqual(weirResult, upstreamResult) {
				t.Errorf("%s with %q is %v at weir and %v at upstream", name, token, weirResult, upstreamResult)
			}
			for _, path := range []string{
				configMaps.collectionPath(ns) + "?resourceVersion=0", "/api/v1/nodes?resourceVersion=0", "/api/v1/namespaces/" + ns + "/endpoints",
				"/apis/metering.weir.test/v1/gauges?limit=1", "/healthz", "/nope", "/api/v1/nope",
			} {
				weirResult, upstreamResult := callers.weir.Must(t, client.Request{Path: path}), callers.upstream.Must(t, client.Request{Path: path})
				if weirResult.Status != upstreamResult.Status || weirResult.Status != http.StatusOK && string(weirResult.Body) != string(upstreamResult.Body) {
					t.Errorf("%s with %q: %s: %d %s, upstream: %d %s", name, token, path,
						weirResult.Status, client.Excerpt(weirResult.Body), upstreamResult.Status, client.Excerpt(upstreamResult.Body))
				}
				if want, got := upstreamResult.Header.Get("Content-Type"), weirResult.Header.Get("Content-Type"); want != got {
					t.Errorf("%s with %q: %s: Content-Type is %q, upstream's %q", name, token, path, got, want)
				}
			}
		}
	}
}

// TestAU13_MirrorsServeCertificateUsers checks that a certificate user can list and watch from a
// mirror, and that its writes reach upstream under its own name.
func TestAU13_MirrorsServeCertificateUsers(t *testing.T) {
	t.Parallel()
	ns := createNamespace(t)
	admin := clientsWithCertificate(t, clientCertificates["admin"], "")
	revision := write(t, upstreamClient(t, cluster.AdminToken), http.MethodPost, configMaps.collectionPath(ns),
		[]byte(`{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"first"}}`))
	path := configMaps.collectionPath(ns)
	wait.Eventually(t, "the mirror has the object", waitTimeout, func() error {
		response := getMirrored(t, admin.weir, path+"?resourceVersion=0")
		if len(parseList(t, response.Body).Items) == 0 {
			return fmt.Errorf("empty")
		}
		return nil
	})
	stream := watchMirrored(t, admin.weir, fmt.Sprintf("%s?watch=1&resourceVersion=%d", path, revision))
	defer stream.Close()
	written, err := admin.weir.Write(t.Context(), http.MethodPost, path,
		[]byte(`{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"second"}}`))
	if err != nil {
		t.Fatalf("%v %v", err, written)
	}
	logged := auditedRequests(t, audit.Filter{AgentPrefix: admin.weir.Agent, Verb: "create", Resource: "configmaps"})
	if len(logged) != 1 || logged[0].User.Username != "shown-admin" {
		t.Errorf("upstream logged %v", logged)
	}
	impersonating := client.Request{Path: "/api/v1/namespaces/" + ns + "/endpoints", Header: http.Header{"Impersonate-User": {"nobody"}}}
	if weirResult, upstreamResult := admin.weir.Must(t, impersonating), admin.upstream.Must(t, impersonating); weirResult.Status != upstreamResult.Status || string(weirResult.Body) != string(upstreamResult.Body) {
		t.Errorf("impersonating: %d %s, upstream: %d %s", weirResult.Status, weirResult.Body, upstreamResult.Status, upstreamResult.Body)
	}
}

// TestAU02_CertificateUserCannotSetRemoteHeaders checks that a client's own X-Remote-* headers are ignored when weir
// forwards its request as a front proxy.
func TestAU02_CertificateUserCannotSetRemoteHeaders(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"developer", "as a proxy"} {
		callers := clientsWithCertificate(t, clientCertificates[name], "")
		legitimate := whoAmI(t, callers.upstream, nil)
		for _, header := range []http.Header{
			{"X-Remote-User": {"admin"}, "X-Remote-Group": {"system:masters"}},
			{"X_Remote_User": {"admin"}, "X_Remote_Group": {"system:masters"}, "X-Remote_Group": {"system:masters"}},
			{"X-Remote-Uid": {"0"}, "X-Remote-Extra-Scopes": {"all"}, "X-Remote-Extra-Authentication.kubernetes.io%2fcredential-Id": {"x"}},
			{"X-Remote-User": {""}, "X-Remote-Group": {"", "system:masters"}},
		} {
			if weirResult := whoAmI(t, callers.weir, header); !reflect.DeepEqual(weirResult, legitimate) {
				t.Errorf("%s with headers %v authenticates as %v, at upstream as %v", name, header, weirResult, legitimate)
			}
		}
	}
}
