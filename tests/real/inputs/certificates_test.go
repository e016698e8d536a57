// Unusual certificates of clients and of the front proxy.

package inputs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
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

func selfSigned(curve elliptic.Curve, notAfter time.Time) (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(curve, rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	template := &x509.Certificate{NotBefore: time.Now().Add(-time.Hour), NotAfter: notAfter, DNSNames: []string{"localhost"}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}

// P-224 stands for every kind of key that weir lacks.
func TestAnUnsupportedKeyOfTheAPIServerIsExplained(t *testing.T) {
	t.Parallel()
	ca, err := selfSigned(elliptic.P224(), time.Now().Add(time.Hour))
	check(t, err)
	issuer, err := x509.ParseCertificate(ca.Certificate[0])
	check(t, err)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	template := &x509.Certificate{NotBefore: issuer.NotBefore, NotAfter: issuer.NotAfter, DNSNames: []string{"localhost"}}
	leaf, err := x509.CreateCertificate(rand.Reader, template, issuer, key.Public(), ca.PrivateKey)
	check(t, err)
	// kube-apiserver also has this certificate, and Go presents it to a client that sends no server name.
	template.Subject.CommonName, template.DNSNames = "loopback", []string{"apiserver-loopback-client"}
	loopback, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	check(t, err)
	pair := func(der []byte) tls.Certificate { return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key} }
	const byName, renew = ", tls-server-name: localhost", `UnsupportedAlgorithm.*renew the apiserver's certificate or its CA`
	for _, c := range []struct {
		name             string
		pairs            []tls.Certificate
		cluster, message string
	}{
		{"its own, by name", []tls.Certificate{ca, pair(loopback)}, byName, `HandshakeFailure.*check the key of the apiserver's certificate`},
		{"its own, by address", []tls.Certificate{ca, pair(loopback)}, "", renew},
		{"its CA's", []tls.Certificate{pair(leaf)}, byName, renew},
	} {
		t.Run(c.name, func(t *testing.T) {
			apiserver := httptest.NewUnstartedServer(nil)
			apiserver.TLS = &tls.Config{Certificates: c.pairs}
			apiserver.StartTLS()
			defer apiserver.Close()
			h := newHome(t)
			h.write(".kube/ca.crt", encode(ca.Certificate))
			h.write(defaultPath, kubeconfig("server: '"+apiserver.URL+"', certificate-authority: ca.crt"+c.cluster, withToken))
			w := h.serve("localhost:0")
			w.await(w.log, "WARN.*"+c.message)
		})
	}
}

func TestGoNegotiatesItsPostQuantumKeyExchangeOnBothSides(t *testing.T) {
	t.Parallel()
	var upstream atomic.Uint32
	apiserver := httptest.NewUnstartedServer(nil)
	apiserver.TLS = &tls.Config{VerifyConnection: func(state tls.ConnectionState) error {
		upstream.Store(uint32(state.CurveID))
		return nil
	}}
	apiserver.StartTLS()
	defer apiserver.Close()
	h := newHome(t)
	h.write(defaultPath, kubeconfig("server: '"+apiserver.URL+"', insecure-skip-tls-verify: true", withToken))
	h.serve("localhost:0")
	wait.Eventually(t, "weir's connection upstream", patience, func() error {
		if got := tls.CurveID(upstream.Load()); got != tls.X25519MLKEM768 {
			return fmt.Errorf("its key exchange is %v", got)
		}
		return nil
	})

	h = newHome(t)
	h.write(defaultPath, kubeconfig(direct(), withToken))
	address := strings.TrimPrefix(h.serve("localhost:0").endpoint().URL, "https://")
	connection, err := tls.Dial("tcp", address, &tls.Config{InsecureSkipVerify: true})
	check(t, err)
	defer connection.Close()
	if state := connection.ConnectionState(); state.CurveID != tls.X25519MLKEM768 || state.HelloRetryRequest {
		t.Errorf("a client's key exchange is %v; a second round trip: %v", state.CurveID, state.HelloRetryRequest)
	}
}

func TestAnIgnoredCertificateIsExplained(t *testing.T) {
	t.Parallel()
	const remedy = "weir.dev/route=off"
	h := newHome(t)
	h.write(defaultPath, kubeconfig(direct(), withToken))
	endpoint := h.serve("localhost:0").endpoint()
	plain := client.New(endpoint, cluster.AdminToken, "inputs")
	defer plain.Close()
	if warning := plain.Get(t, listPath).Header.Get("Warning"); warning != "" {
		t.Errorf("a client without a certificate is warned: %s", warning)
	}
	trusted, err := plane.Certificate(master)
	check(t, err)
	foreign, err := selfSigned(elliptic.P521(), time.Now().Add(time.Hour))
	check(t, err)
	for _, pair := range []tls.Certificate{trusted, foreign} {
		allowed := client.NewWithCertificate(endpoint, pair, cluster.AdminToken, "inputs")
		defer allowed.Close()
		awaitMirror(t, allowed)
		for _, path := range []string{listPath, "/version"} {
			if warning := allowed.Get(t, path).Header.Get("Warning"); !strings.Contains(warning, remedy) {
				t.Errorf("%s has the warning %q", path, warning)
			}
		}
	}
	for _, token := range []string{"", cluster.BobToken, "of-nobody"} {
		through := client.NewWithCertificate(endpoint, trusted, token, "inputs")
		defer through.Close()
		upstream := client.New(plane.A.Direct(), token, "inputs")
		defer upstream.Close()
		for _, accept := range []string{"application/json", "application/vnd.kubernetes.protobuf"} {
			denial := func(c *client.Client) (status metav1.Status) {
				body := c.WithAccept(accept).Must(t, client.Request{Path: listPath}).Body
				_, _, err := scheme.Codecs.UniversalDeserializer().Decode(body, nil, &status)
				check(t, err)
				return status
			}
			got, want := denial(through), denial(upstream)
			added, hasOriginal := strings.CutPrefix(got.Message, want.Message)
			if got.Code != want.Code || got.Reason != want.Reason || !hasOriginal || !strings.Contains(added, remedy) {
				t.Errorf("token %q, %s: weir says %+v, and the apiserver %+v", token, accept, got, want)
			}
		}
	}
}
