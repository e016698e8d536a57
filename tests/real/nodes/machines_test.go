// The machines of cluster/machines.sh, and the cluster that kubeadm sets up on them.

package nodes

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/cluster"
)

const (
	// The first is the control plane, and the last joins after the move.
	kubeadmNodes = 3
	// oldVersion is only a tag of the same programs, so that an upgrade replaces the control plane's pods.
	oldVersion, newVersion = "v1.34.2", "v1.34.3"
	bootstrapToken         = "abcdef.0123456789abcdef"
)

// kubeadmCluster leaves conntrack's limits alone, which a user namespace cannot set. An overloaded machine must not cost the
// controllers their leases.
const kubeadmCluster = `
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
bootstrapTokens: [{token: ` + bootstrapToken + `}]
localAPIEndpoint: {advertiseAddress: 192.0.2.11}
nodeRegistration: {criSocket: "unix://$PWD/containerd.sock", imagePullPolicy: Never, ignorePreflightErrors: [all]}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: ` + oldVersion + `
controlPlaneEndpoint: 192.0.2.11:6443
imageRepository: ` + registry + `
networking: {podSubnet: 10.244.0.0/16}
dns: {imageTag: v1.12.1}
etcd: {local: {imageTag: 3.6.5-0, extraArgs: [{name: unsafe-no-fsync, value: "true"}]}}
controllerManager: {extraArgs: [{name: leader-elect, value: "false"}, {name: flex-volume-plugin-dir, value: /var/lib/volume-plugins}]}
scheduler: {extraArgs: [{name: leader-elect, value: "false"}]}
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: nftables
conntrack: {maxPerCore: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}
---
$(grep -Ev '^(containerRuntimeEndpoint|clusterDNS|authentication)' kubelet.yaml)
cgroupDriver: cgroupfs
`

// machines has the control plane first.
type machines []ownNode

// awaitMachines also gives the shell an ssh that leads to them.
func awaitMachines(t *testing.T) (all machines) {
	t.Helper()
	ssh := "#!/bin/sh\ncase $1 in\n"
	for n := 1; n <= kubeadmNodes; n++ {
		var node ownNode
		await(t, fmt.Sprint("machine ", n), func() (err error) {
			if _, err = os.Stat(filepath.Join(ownDir, fmt.Sprint("node", n), "booted")); err == nil {
				node, err = findNode(n)
			}
			return err
		})
		all = append(all, node)
		ssh += fmt.Sprintf("%s) pid=%d ;;\n", node.name, node.pid)
	}
	ssh += `esac
[ "$2" = sudo ] && shift 2 && exec nsenter --target "$pid" --user --mount --net --uts --pid env -i "PATH=$WEIR_NODES_DIR/bin:$PATH" "$@"`
	check(t, os.WriteFile(filepath.Join(shell.Dir, "ssh"), []byte(ssh+"\n"), 0o700))
	return all
}

// restart cuts the power of all machines at once.
func (all machines) restart(t *testing.T) machines {
	t.Helper()
	sh(t, fmt.Sprintf(`cd %s; rm node*/booted; for pipe in node*/power; do echo > "$pipe"; done`, ownDir))
	return awaitMachines(t)
}

// asRoot runs commands on a machine as a root who has no kubeconfig.
func asRoot(t *testing.T, node ownNode, script string) string {
	t.Helper()
	return node.sh(t, fmt.Sprintf("unset KUBECONFIG; PATH=%s/bin:$PATH\n%s", ownDir, script))
}

// loadImages stands in for the registry.
func (all machines) loadImages(t *testing.T) {
	t.Helper()
	archive := filepath.Join(ownDir, "image.tar")
	defer os.Remove(archive)
	load := func(nodes machines, name string, aliases ...string) {
		for _, node := range nodes {
			sh(t, ctr(node.name)+" images import --snapshotter native "+archive)
			for _, alias := range aliases {
				sh(t, fmt.Sprint(ctr(node.name), " images tag ", name, " ", alias))
			}
		}
	}
	for _, program := range []string{"kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy"} {
		i, nodes := image{name: registry + "/" + program + ":" + oldVersion, program: lookPath(t, program), as: program, asRoot: true}, all[:1]
		if program == "kube-proxy" {
			i.files, nodes = nftFiles(t), all
		}
		check(t, i.write(archive))
		load(nodes, i.name, strings.Replace(i.name, oldVersion, newVersion, 1))
	}
	// conda-forge's CoreDNS is older than kubeadm's, and does not know all of its Corefile.
	corefile := filepath.Join(t.TempDir(), "Corefile")
	check(t, os.WriteFile(corefile, []byte(".:53 {\n health\n ready\n kubernetes cluster.local in-addr.arpa\n}\n"), 0o600))
	busybox := filepath.Join(filepath.Dir(lookPath(t, "kubelet")), "../../debian/bin/busybox")
	coreDNS := image{
		name: registry + "/coredns:v1.12.1", program: lookPath(t, "coredns"), as: "coredns", asRoot: true,
		entrypoint: []string{"sh", "-c", "exec coredns -conf /Corefile"},
		files:      map[string]string{"/Corefile": corefile, "/usr/local/bin/sh": busybox},
	}
	for _, each := range []struct {
		image image
		nodes machines
	}{
		{image{name: registry + "/etcd:3.6.5-0", program: filepath.Join(ownDir, "etcd"), as: "etcd", asRoot: true}, all[:1]},
		{image{name: registry + "/haproxy:3.4", program: lookPath(t, "haproxy"), as: "haproxy"}, all},
		{coreDNS, all},
	} {
		check(t, each.image.write(archive))
		load(each.nodes, each.image.name)
	}
	sh(t, fmt.Sprint(checkout, "/release/image.sh ", cluster.WeirBinary(), " ", archive, " ", weirImage))
	load(all[:1], weirImage)
	for _, node := range all {
		sh(t, fmt.Sprintf("%s images tag %s/pause:local %[2]s/pause:3.10.1", ctr(node.name), registry))
	}
}

func (all machines) initCluster(t *testing.T) {
	t.Helper()
	asRoot(t, all[0], "cat > kubeadm.yaml << END"+kubeadmCluster+"END\nkubeadm init --config kubeadm.yaml")
	sh(t, fmt.Sprintf("cp %s/kubernetes/admin.conf $KUBECONFIG", all[0].home()))
	check(t, connect())
}

func join(t *testing.T, node ownNode) {
	t.Helper()
	asRoot(t, node, "kubeadm join 192.0.2.11:6443 --token "+bootstrapToken+
		" --discovery-token-unsafe-skip-ca-verification --cri-socket unix://$PWD/containerd.sock --ignore-preflight-errors all")
}
