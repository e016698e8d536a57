// Unusual certificates of clients and of the front proxy.

package inputs

import (
	"crypto/tls"
	"net/http"
	"regexp"
	"testing"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// whoAmI returns the status of a SelfSubjectReview, and the user in it.
func whoAmI(t *testing.T, c *client.Client) (int, string) {
	response := c.Must(t, client.Request{
		Method: http.MethodPost, Path: "/apis/authentication.k8s.io/v1/selfsubjectreviews",
		Header: http.Header{"Content-Type": {"application/json"}}, Body: []byte(`{}`),
	})
	return response.Status, regexp.MustCompile(`"userInfo".*`).FindString(string(response.Body))
}

func TestUnusualCertificatesAuthenticateAsAtTheAPIServer(t *testing.T) {
	t.Parallel()
	h := newHome(t)
	h.write(defaultPath, kubeconfig(direct(), withToken))
	h.write("proxy.pem", h.pemOf(plane.Version1Certificate(cluster.ClientCertificate{Name: "proxy", Issuer: cluster.FrontProxyCA})))
	w := h.serve("localhost:0", "--client-ca-file", pkiFile("ca.crt"),
		"--proxy-client-cert-file", "proxy.pem", "--proxy-client-key-file", "proxy.pem")
	expired, untrusted := master, master
	expired.Expired, untrusted.Issuer = true, cluster.UntrustedCA
	for kind, issue := range map[string]func(cluster.ClientCertificate) (tls.Certificate, error){
		"version 1": plane.Version1Certificate, "marked as a CA": plane.CertificateMarkedAsCA,
	} {
		for _, c := range []struct {
			subject cluster.ClientCertificate
			token   string
			status  int
		}{
			{master, "", http.StatusCreated},
			{master, cluster.BobToken, http.StatusCreated},
			{expired, "", http.StatusUnauthorized},
			{untrusted, "", http.StatusUnauthorized},
			{untrusted, cluster.AdminToken, http.StatusCreated},
		} {
			pair, err := issue(c.subject)
			check(t, err)
			through := client.NewWithCertificate(w.endpoint(), pair, c.token, "inputs")
			upstream := client.NewWithCertificate(plane.A.Direct(), pair, c.token, "inputs")
			status, user := whoAmI(t, through)
			wantStatus, wantUser := whoAmI(t, upstream)
			if status != wantStatus || user != wantUser || status != c.status {
				t.Fatalf("%s, %+v: weir says %d %s, and the apiserver %d %s", kind, c, status, user, wantStatus, wantUser)
			}
			if status == http.StatusCreated {
				awaitMirror(t, through)
			}
			through.Close()
			upstream.Close()
		}
	}
	w.await(w.log, `rejected a client certificate.*operator.*it expired at .*; renew it`)
}
