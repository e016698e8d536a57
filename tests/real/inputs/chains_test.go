// Compares weir with Go's crypto/x509, which kube-apiserver and client-go use, on generated certificate chains.

package inputs

import (
	"bytes"
	"context"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"weir.dev/tests/real/internal/modes"
)

func encode(certificates [][]byte) string {
	var encoded []byte
	for _, der := range certificates {
		encoded = append(encoded, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	return string(encoded)
}

const maxKeyBits = 8192

// verify returns Go's verdict. Its TLS stack fails a handshake with any certificate that it cannot parse, or whose RSA key
// has over maxKeyBits. Go can run out of tries on self-signed copies of a CA, so a refused chain is tried without them too.
func (c chain) verify(options x509.VerifyOptions) error {
	options.Intermediates = x509.NewCertPool()
	withoutCopies := x509.NewCertPool()
	for _, der := range c.presented[1:] {
		intermediate, err := x509.ParseCertificate(der)
		if err != nil {
			return err
		}
		if key, isRSA := intermediate.PublicKey.(*rsa.PublicKey); isRSA && key.N.BitLen() > maxKeyBits {
			return errors.New("the RSA key is too long")
		}
		options.Intermediates.AddCert(intermediate)
		if !isSelfSigned(intermediate) {
			withoutCopies.AddCert(intermediate)
		}
	}
	leaf, err := x509.ParseCertificate(c.presented[0])
	if err != nil {
		return err
	}
	if _, err = leaf.Verify(options); err == nil || withoutCopies.Equal(options.Intermediates) {
		return err
	}
	options.Intermediates = withoutCopies
	_, err = leaf.Verify(options)
	return err
}

func isSelfSigned(c *x509.Certificate) bool {
	return bytes.Equal(c.RawSubject, c.RawIssuer) && c.CheckSignatureFrom(c) == nil
}

// verdicts compares weir's verdicts with Go's.
type verdicts struct {
	t                 *testing.T
	accepted, refused int
}

func (v *verdicts) compare(c chain, ofWeir, ofGo error) {
	v.t.Helper()
	if ofGo == nil {
		v.accepted++
	} else {
		v.refused++
	}
	if ofWeir == nil && ofGo != nil || ofWeir != nil && ofGo == nil && !c.isDamaged {
		v.t.Errorf("weir: %v; Go: %v\nroots:\n%spresented:\n%s", ofWeir, ofGo, encode(c.roots), encode(c.presented))
	}
}

func (v *verdicts) assertMixed() {
	v.t.Logf("Go accepted %d chains and refused %d", v.accepted, v.refused)
	if min(v.accepted, v.refused)*5 < max(v.accepted, v.refused) {
		v.t.Error("the generator is one-sided")
	}
}

func TestClientChainsAreJudgedAsByGo(t *testing.T) {
	t.Parallel()
	g := newGenerator(modes.Seed(), 1)
	for batch := range modes.Pick(1, 20) {
		t.Run(fmt.Sprint(batch), func(t *testing.T) {
			// The names of a batch's roots must fit into one handshake message.
			chains := make([]chain, 125*themes)
			var bundle [][]byte
			roots := x509.NewCertPool()
			for i := range chains {
				chains[i] = g.chain()
				for _, der := range chains[i].roots {
					if root, err := x509.ParseCertificate(der); err == nil {
						roots.AddCert(root)
						bundle = append(bundle, der)
					}
				}
			}
			h := newHome(t)
			h.write(defaultPath, kubeconfig(direct(), withToken))
			h.write("clients.crt", encode(bundle))
			url := h.serve("localhost:0", "--client-ca-file", "clients.crt",
				"--proxy-client-cert-file", pkiFile("proxy.crt"), "--proxy-client-key-file", pkiFile("proxy.key")).endpoint().URL
			v := verdicts{t: t}
			for _, c := range chains {
				v.compare(c, c.authenticate(t, url), c.verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}))
			}
			v.assertMixed()
		})
	}
}

// authenticate presents the chain to weir, and returns an error if weir refuses it.
func (c chain) authenticate(t *testing.T, url string) error {
	config := &tls.Config{
		InsecureSkipVerify: true,
		CurvePreferences:   []tls.CurveID{tls.X25519},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &tls.Certificate{Certificate: c.presented, PrivateKey: c.key}, nil
		},
	}
	client := http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}, Timeout: patience}
	response, err := client.Get(url + "/version")
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusUnauthorized {
		return fmt.Errorf("status %d", response.StatusCode)
	}
	if response.StatusCode != http.StatusOK {
		t.Fatalf("status %d", response.StatusCode)
	}
	return nil
}

func TestServerChainsAreJudgedAsByGo(t *testing.T) {
	t.Parallel()
	g, v := newGenerator(modes.Seed(), 2), verdicts{t: t}
	for i := range modes.Pick(10, 125) * int(themes) {
		c, roots := g.chain(), x509.NewCertPool()
		if roots.AppendCertsFromPEM([]byte(encode(c.roots))) {
			v.compare(c, c.serveToWeir(t, i%2 == 0), c.verify(x509.VerifyOptions{Roots: roots, DNSName: servingName}))
		}
	}
	v.assertMixed()
}

// serveToWeir lets weir connect to a server with the chain, and returns the error of the handshake. The roots are those
// of the system, or else of the kubeconfig.
func (c chain) serveToWeir(t *testing.T, asSystemRoots bool) error {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	check(t, err)
	defer listener.Close()
	h := newHome(t)
	h.write("roots.crt", encode(c.roots))
	roots := filepath.Join(h.dir, "roots.crt")
	cluster := fmt.Sprintf("server: 'https://%s', tls-server-name: %s", listener.Addr(), servingName)
	if asSystemRoots {
		h.setenv("SSL_CERT_FILE=" + roots)
	} else {
		cluster += ", certificate-authority: " + roots
	}
	h.write(defaultPath, kubeconfig(cluster, "token: none"))
	ctx, cancel := context.WithCancel(t.Context())
	// A name that is not built in needs discovery.
	command := plane.WeirCommand(ctx, "rbac", "--mirror", "tanks")
	command.Dir, command.Env = h.dir, h.env
	check(t, command.Start())
	defer command.Wait()
	defer cancel()
	check(t, listener.SetDeadline(time.Now().Add(patience)))
	connection, err := listener.Accept()
	check(t, err)
	defer connection.Close()
	config := &tls.Config{
		Certificates: []tls.Certificate{{Certificate: c.presented, PrivateKey: c.key}},
		MaxVersion:   []uint16{tls.VersionTLS12, tls.VersionTLS13}[len(c.presented)%2],
	}
	return tls.Server(connection, config).HandshakeContext(ctx)
}
