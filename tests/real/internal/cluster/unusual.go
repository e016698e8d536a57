// Client certificates that kube-apiserver accepts although they are not ordinary leaves.

package cluster

import (
	"crypto"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"fmt"
)

// Version1Certificate issues an X.509 version 1 client certificate, as MicroK8s and `openssl x509 -req` do.
func (c *Cluster) Version1Certificate(s ClientCertificate) (tls.Certificate, error) {
	pair, err := c.Certificate(s)
	if err != nil {
		return pair, err
	}
	var parts struct {
		Fields    []asn1.RawValue
		Algorithm asn1.RawValue
		Signature asn1.BitString
	}
	if _, err := asn1.Unmarshal(pair.Certificate[0], &parts); err != nil {
		return pair, err
	}
	// The version comes first, and the extensions last.
	parts.Fields = parts.Fields[1 : len(parts.Fields)-1]
	signed, err := asn1.Marshal(parts.Fields)
	if err != nil {
		return pair, err
	}
	digest := sha256.Sum256(signed)
	signature, err := c.issuer(s.Issuer).key.Sign(rand.Reader, digest[:], crypto.SHA256)
	if err != nil {
		return pair, err
	}
	parts.Signature = asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}
	if pair.Certificate[0], err = asn1.Marshal(parts); err != nil {
		return pair, err
	}
	parsed, err := x509.ParseCertificate(pair.Certificate[0])
	if err == nil && parsed.Version != 1 {
		err = fmt.Errorf("issued version %d instead of 1", parsed.Version)
	}
	return pair, err
}

// CertificateMarkedAsCA issues a client certificate with CA:TRUE, as `openssl req -x509 -CA` does.
func (c *Cluster) CertificateMarkedAsCA(s ClientCertificate) (tls.Certificate, error) {
	pair, err := c.Certificate(s)
	if err != nil {
		return pair, err
	}
	template, err := x509.ParseCertificate(pair.Certificate[0])
	if err != nil {
		return pair, err
	}
	template.IsCA, template.BasicConstraintsValid = true, true
	root := c.issuer(s.Issuer)
	pair.Certificate[0], err = x509.CreateCertificate(rand.Reader, template, root.certificate, template.PublicKey, root.key)
	return pair, err
}

func (c *Cluster) issuer(a Authority) authority {
	return []authority{c.pki.clients, c.pki.proxies, c.pki.untrusted}[a]
}
