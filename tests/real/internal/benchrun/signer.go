// Signing node certificates in a cluster without a controller manager.

package benchrun

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

const signingRequests = "/apis/certificates.k8s.io/v1/certificatesigningrequests"

// WithSigner runs work while approved signing requests are signed with the cluster's client CA.
func WithSigner(ctx context.Context, c *cluster.Cluster, apiserver client.Endpoint, work func() error) error {
	dir, err := os.MkdirTemp(c.Dir, "signer")
	if err != nil {
		return err
	}
	errWrite := c.WriteKubeadmPKI(dir)
	ca, err := tls.LoadX509KeyPair(filepath.Join(dir, "ca.crt"), filepath.Join(dir, "ca.key"))
	if err := errors.Join(errWrite, err); err != nil {
		return err
	}
	admin := client.New(apiserver, cluster.AdminToken, "signer")
	defer admin.Close()
	done := make(chan error)
	go func() { done <- work() }()
	for {
		select {
		case err := <-done:
			return err
		case <-time.After(50 * time.Millisecond):
		}
		if err := signApproved(ctx, admin, ca); err != nil {
			return errors.Join(err, <-done)
		}
	}
}

func signApproved(ctx context.Context, admin *client.Client, ca tls.Certificate) error {
	var list certificatesv1.CertificateSigningRequestList
	response, err := admin.Send(ctx, client.Request{Path: signingRequests})
	if err := errors.Join(err, json.Unmarshal(response.Body, &list)); err != nil {
		return err
	}
	for _, request := range list.Items {
		status := request.Status
		if len(status.Conditions) == 0 || status.Conditions[0].Type != certificatesv1.CertificateApproved || status.Certificate != nil {
			continue
		}
		certificate, errSign := sign(request.Spec, ca)
		patch, err := json.Marshal(map[string]any{"status": map[string]any{"certificate": certificate}})
		if err := errors.Join(errSign, err); err != nil {
			return err
		}
		if _, err := admin.Write(ctx, http.MethodPatch, signingRequests+"/"+request.Name+"/status", patch); err != nil {
			return err
		}
	}
	return nil
}

func sign(spec certificatesv1.CertificateSigningRequestSpec, ca tls.Certificate) ([]byte, error) {
	block, _ := pem.Decode(spec.Request) // the apiserver has validated it
	request, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		return nil, err
	}
	template := x509.Certificate{
		Subject: request.Subject, NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(time.Duration(*spec.ExpirationSeconds) * time.Second),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, &template, ca.Leaf, request.PublicKey, ca.PrivateKey)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), err
}
