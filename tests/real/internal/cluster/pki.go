// The cluster's CAs and certificates.

package cluster

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"
)

// pki is a directory with one cluster's certificates: ca, server, front-proxy-ca, proxy (front proxy), and
// sa.key, which signs service account tokens. Only WriteKubeadmPKI writes CA keys to disk.
type pki struct {
	dir       string
	ca        []byte // CA certificate, PEM
	clients   authority
	proxies   authority
	untrusted authority       // an untrusted CA
	accounts  *rsa.PrivateKey // sa.key
	addresses []net.IP        // of the servers, besides 127.0.0.1
}

type authority struct {
	certificate *x509.Certificate
	key         crypto.Signer
}

func makePKI(dir string, addresses []net.IP) (*pki, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	p := &pki{dir: dir, addresses: addresses}
	for _, ca := range []struct {
		file string
		to   *authority
	}{{"ca.crt", &p.clients}, {"front-proxy-ca.crt", &p.proxies}, {"other-ca.crt", &p.untrusted}} {
		root, encoded, err := makeAuthority()
		if err != nil {
			return nil, err
		}
		if err := os.WriteFile(p.file(ca.file), encoded, 0o600); err != nil {
			return nil, err
		}
		if *ca.to = root; p.ca == nil {
			p.ca = encoded
		}
	}
	if err := p.issue(p.clients, "server", x509.ExtKeyUsageServerAuth); err != nil {
		return nil, err
	}
	if err := p.issue(p.proxies, "proxy", x509.ExtKeyUsageClientAuth); err != nil {
		return nil, err
	}
	return p, p.makeServiceAccountKey()
}

func (p *pki) file(name string) string { return filepath.Join(p.dir, name) }

// PKIFile returns the path of ca.crt, server.crt, server.key or sa.key.
func (c *Cluster) PKIFile(name string) string { return c.pki.file(name) }

func makeAuthority() (authority, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return authority{}, nil, err
	}
	template := certificate("weir real suite", 1)
	template.IsCA, template.BasicConstraintsValid = true, true
	template.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return authority{}, nil, err
	}
	parsed, err := x509.ParseCertificate(der)
	return authority{parsed, key}, encode("CERTIFICATE", der), err
}

func certificate(name string, serial int64) *x509.Certificate {
	return &x509.Certificate{
		SerialNumber: big.NewInt(serial),
		Subject:      pkix.Name{CommonName: name},
		NotBefore:    time.Now().Add(-time.Minute),
		NotAfter:     time.Now().Add(24 * time.Hour),
	}
}

// issue writes name.crt and name.key, valid for localhost, the servers' addresses and the apiserver's name in a cluster.
func (p *pki) issue(root authority, name string, usage x509.ExtKeyUsage) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := certificate(name, time.Now().UnixNano())
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.ExtKeyUsage = []x509.ExtKeyUsage{usage}
	template.DNSNames = []string{"localhost", "kubernetes.default.svc"}
	template.IPAddresses = append([]net.IP{net.IPv4(127, 0, 0, 1)}, p.addresses...)
	der, err := x509.CreateCertificate(rand.Reader, template, root.certificate, key.Public(), root.key)
	if err != nil {
		return err
	}
	if err := os.WriteFile(p.file(name+".crt"), encode("CERTIFICATE", der), 0o600); err != nil {
		return err
	}
	return p.writeKey(name+".key", key)
}

// ClientCertificate describes a client certificate.
type ClientCertificate struct {
	Name   string
	Groups []string
	UID    string // "" for none
	// Issuer is the issuing CA. The default is the client CA.
	Issuer  Authority
	Expired bool
	// Lifetime is the time from now until the certificate expires. The default is a day.
	Lifetime time.Duration
}

// Authority selects the CA that signs a client certificate.
type Authority int

// The client CA, the front-proxy CA, and an untrusted CA.
const (
	ClientCA Authority = iota
	FrontProxyCA
	UntrustedCA
)

// uidAttribute is the subject attribute from which kube-apiserver reads the user's UID.
var uidAttribute = asn1.ObjectIdentifier{1, 3, 6, 1, 4, 1, 57683, 2}

// Certificate issues a client certificate.
func (c *Cluster) Certificate(s ClientCertificate) (tls.Certificate, error) {
	root := []authority{c.pki.clients, c.pki.proxies, c.pki.untrusted}[s.Issuer]
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	template := certificate(s.Name, time.Now().UnixNano())
	template.Subject.Organization = s.Groups
	if s.UID != "" {
		template.Subject.ExtraNames = []pkix.AttributeTypeAndValue{{Type: uidAttribute, Value: s.UID}}
	}
	if s.Lifetime > 0 {
		template.NotAfter = time.Now().Add(s.Lifetime)
	}
	if s.Expired {
		template.NotBefore, template.NotAfter = time.Now().Add(-2*time.Hour), time.Now().Add(-time.Hour)
	}
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	der, err := x509.CreateCertificate(rand.Reader, template, root.certificate, key.Public(), root.key)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}

// Reissue writes a new serving certificate and key, overwriting any existing ones.
func (c *Cluster) Reissue(name string) error {
	return c.pki.issue(c.pki.clients, name, x509.ExtKeyUsageServerAuth)
}

// CorruptKey replaces a serving key with one that does not match the certificate.
func (c *Cluster) CorruptKey(name string) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	return c.pki.writeKey(name+".key", key)
}

// certificateArguments returns the flags that enable client certificate authentication in weir.
func (p *pki) certificateArguments() []string {
	return []string{
		"--client-ca-file", p.file("ca.crt"),
		"--proxy-client-cert-file", p.file("proxy.crt"), "--proxy-client-key-file", p.file("proxy.key"),
	}
}

func (p *pki) makeServiceAccountKey() error {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return err
	}
	p.accounts = key
	return p.writeKey("sa.key", key)
}

func (p *pki) writeKey(name string, key crypto.Signer) error {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	return os.WriteFile(p.file(name), encode("PRIVATE KEY", der), 0o600)
}

func encode(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}
