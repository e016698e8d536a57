// The files that kubeadm leaves on a control plane host.

package cluster

import (
	"errors"
	"os"
	"path/filepath"
)

// WriteKubeadmPKI writes the cluster's CA and its front-proxy CA with their keys into dir, under the names that they
// have in /etc/kubernetes/pki.
func (c *Cluster) WriteKubeadmPKI(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	to := &pki{dir: dir}
	write := func(name string, ca authority) error {
		return errors.Join(
			os.WriteFile(filepath.Join(dir, name+".crt"), encode("CERTIFICATE", ca.certificate.Raw), 0o600),
			to.writeKey(name+".key", ca.key),
		)
	}
	return errors.Join(write("ca", c.pki.clients), write("front-proxy-ca", c.pki.proxies))
}
