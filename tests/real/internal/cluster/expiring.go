// Client certificates that expire and can be renewed.

package cluster

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"time"
)

// ExpiringCredential is a kubeconfig of a user in system:masters, with a client certificate that can be renewed on disk.
type ExpiringCredential struct {
	Kubeconfig string

	name string
	pki  *pki
	key  *ecdsa.PrivateKey
}

// NewExpiringCredential writes the kubeconfig, its key and a first certificate.
func (c *Cluster) NewExpiringCredential(name string, lifetime time.Duration) (*ExpiringCredential, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	if err := c.pki.writeKey(name+".key", key); err != nil {
		return nil, err
	}
	user := fmt.Sprintf("{client-certificate: %q, client-key: %q}", c.pki.file(name+".crt"), c.pki.file(name+".key"))
	kubeconfig, err := c.writeKubeconfig(name, c.A.Relayed(), user)
	if err != nil {
		return nil, err
	}
	credential := &ExpiringCredential{Kubeconfig: kubeconfig, name: name, pki: c.pki, key: key}
	return credential, credential.Renew(lifetime)
}

// Renew atomically replaces the certificate with one that expires after the lifetime. The key stays.
func (e *ExpiringCredential) Renew(lifetime time.Duration) error {
	template := certificate(e.name, time.Now().UnixNano())
	template.Subject.Organization = []string{"system:masters"}
	template.NotAfter = time.Now().Add(lifetime)
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	der, err := x509.CreateCertificate(rand.Reader, template, e.pki.clients.certificate, e.key.Public(), e.pki.clients.key)
	if err != nil {
		return err
	}
	path := e.pki.file(e.name + ".crt")
	if err := os.WriteFile(path+".new", encode("CERTIFICATE", der), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// Load reads the current certificate and its key.
func (e *ExpiringCredential) Load() (tls.Certificate, error) {
	return tls.LoadX509KeyPair(e.pki.file(e.name+".crt"), e.pki.file(e.name+".key"))
}
