// The files that kubeadm leaves on a control plane host.

package cluster

import (
	"errors"
	"os"
)

// WriteKubeadmPKI writes the cluster's CA and the front-proxy certificate with their keys into dir, under the names
// that they have in /etc/kubernetes/pki.
func (c *Cluster) WriteKubeadmPKI(dir string) error {
	to := &pki{dir: dir}
	return errors.Join(
		os.MkdirAll(dir, 0o700),
		os.WriteFile(to.file("ca.crt"), c.pki.ca, 0o600),
		to.writeKey("ca.key", c.pki.clients.key),
		os.Symlink(c.pki.file("proxy.crt"), to.file("front-proxy-client.crt")),
		os.Symlink(c.pki.file("proxy.key"), to.file("front-proxy-client.key")),
	)
}
