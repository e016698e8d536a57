// The forwarder's image, and kube-proxy as kubeadm's DaemonSet in place of the processes of node.sh.

package nodes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/internal/manual"
)

// loadHAProxy gives Debian's HAProxy the name of the chart's default image, and that of the guide's copy, which it returns.
func loadHAProxy(t *testing.T) string {
	t.Helper()
	text, err := manual.Read("deploy/chart/values.yaml")
	check(t, err)
	var values struct{ Forwarder struct{ Image string } }
	check(t, yaml.Unmarshal([]byte(text), &values))
	copied := registry + "/" + filepath.Base(values.Forwarder.Image)
	for _, name := range []string{values.Forwarder.Image, copied} {
		image{name: name, program: lookPath(t, "haproxy"), as: "haproxy"}.load(t)
	}
	return copied
}

func lookPath(t *testing.T, program string) string {
	t.Helper()
	path, err := exec.LookPath(program)
	check(t, err)
	return path
}

func (i image) load(t *testing.T) {
	t.Helper()
	archive := filepath.Join(ownDir, "image.tar")
	defer os.Remove(archive)
	check(t, i.write(archive))
	for _, node := range ownNodeList(t) {
		sh(t, ctr(node.name)+" images import --snapshotter native "+archive)
	}
}

// kubeadmConfig leaves conntrack's limits alone, which a user namespace cannot set.
const kubeadmConfig = `
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 192.0.2.1}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: %s
controlPlaneEndpoint: control:6443
imageRepository: ` + registry + `
networking: {podSubnet: 10.244.0.0/16, serviceSubnet: 10.96.0.0/16}
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: nftables
conntrack: {maxPerCore: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}
`

// useKubeadmsKubeProxy lasts until the test ends. The DaemonSet lacks only /lib/modules, which this machine need not have.
func useKubeadmsKubeProxy(t *testing.T) {
	t.Helper()
	version, _, _ := strings.Cut(strings.TrimSpace(sh(t, "kubeadm version --output short")), "-")
	image{name: registry + "/kube-proxy:" + version, program: lookPath(t, "kube-proxy"), as: "kube-proxy", files: nftFiles(t), asRoot: true}.load(t)

	t.Cleanup(stopOnNodes(t, "kube-proxy"))
	t.Cleanup(func() {
		sh(t, `kubectl --namespace kube-system delete --ignore-not-found --cascade=foreground daemonset/kube-proxy
			kubectl --namespace kube-system delete --ignore-not-found configmap/kube-proxy`)
	})
	check(t, os.WriteFile(filepath.Join(shell.Dir, "kubeadm.yaml"), fmt.Appendf(nil, kubeadmConfig, version), 0o600))
	sh(t, `kubeadm init phase addon kube-proxy --config kubeadm.yaml --print-manifest |
			sed -z 's|hostPath:\n *path: /lib/modules|emptyDir: {}|' | kubectl apply --filename -
		kubectl --namespace kube-system rollout status daemonset/kube-proxy`)
}

// nftFiles returns nft and its libraries, of which cluster/install.sh has unpacked some beside it.
func nftFiles(t *testing.T) map[string]string {
	t.Helper()
	debian := filepath.Join(filepath.Dir(lookPath(t, "kube-proxy")), "../../debian")
	// Without these names, nft lists protocols by number, and a restarted kube-proxy deletes the rules that it finds.
	protocols := filepath.Join(t.TempDir(), "protocols")
	check(t, os.WriteFile(protocols, []byte("tcp 6 TCP\nudp 17 UDP\n"), 0o600))
	files := map[string]string{"/usr/local/bin/nft": debian + "/usr/sbin/nft", "/etc/protocols": protocols}
	libraries := sh(t, fmt.Sprintf("LD_LIBRARY_PATH=$(printf '%%s:' %s/{usr/,}lib/*-linux-gnu) ldd %[1]s/usr/sbin/nft", debian))
	for _, match := range libraryPath.FindAllStringSubmatch(libraries, -1) {
		files[strings.TrimPrefix(match[1], debian)] = match[1]
	}
	return files
}
