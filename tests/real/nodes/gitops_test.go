// The guide for an installation from Git, with cert-manager's own controllers, on one node that kubeadm sets up.

package nodes

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/cluster"
)

const gitOpsGuide = "docs/guides/gitops.md"

func TestGitOps(t *testing.T) {
	if !isKubeadm {
		t.Skip("it needs WEIR_CLUSTER=kubeadm")
	}
	startOneNode(t)
	startCertManager(t)
	logWeirOnFailure(t)
	logNodesOnFailure(t)
	const withWeir, withForwarder = "deployment/weir", "daemonset/weir-forwarder"
	apply := func(fragment string) {
		sh(t, "KUBE_VERSION="+newVersion+"\n"+block(t, gitOpsGuide, fragment))
		awaitSettled(t)
	}
	const readCA = "kubectl --namespace weir get secret weir-serving-ca --output 'jsonpath={.data}'"

	sh(t, `sed "s|registry.example.com|$REGISTRY|" deploy/examples/gitops.yaml > weir-values.yaml`)
	apply(withWeir)
	ca := sh(t, readCA)
	awaitWebhook(t)
	startReader(t)
	follow(t, routingGuide, "weir.dev/route=preferred")
	awaitReader(t, "mirror")

	sh(t, "echo 'serve: {memory: 1Gi}' >> weir-values.yaml")
	apply(withWeir)
	assertContains(t, sh(t, "kubectl --namespace weir get pods --output yaml"), "memory: 1Gi")
	routeNewReader(t)

	sh(t, "APISERVER=https://192.0.2.11:6443\n"+block(t, gitOpsGuide, "cat >"))
	apply(withForwarder)
	routeNewReader(t)
	sh(t, "NODE=node1\n"+block(t, kubeadmGuide, "OnDelete"))
	await(t, "kube-proxy at weir", func() error {
		out, err := shell.Run(block(t, kubeadmGuide, "weir doctor"))
		return errorUnless(err == nil && strings.Contains(out, "√ all nodes read from weir, except their kubelets: 1 of 1"), "%v\n%s", err, out)
	})
	if sh(t, readCA) != ca {
		t.Error("the CA has changed")
	}
}

func routeNewReader(t *testing.T) {
	t.Helper()
	awaitWebhook(t)
	sh(t, "kubectl --namespace shop rollout restart deployment/reader")
	awaitReader(t, "mirror")
}

// startOneNode sets up a control plane node that also runs ordinary pods.
func startOneNode(t *testing.T) {
	t.Helper()
	node := awaitMachines(t)[:1]
	node.loadImages(t)
	archive := filepath.Join(ownDir, "kubectl.tar")
	check(t, image{name: kubectlImage, program: lookPath(t, "kubectl"), as: "kubectl"}.write(archive))
	sh(t, ctr(node[0].name)+" images import --snapshotter native "+archive)
	node.initCluster(t)
	sh(t, "kubectl taint nodes --all node-role.kubernetes.io/control-plane-")
	sh(t, inKubeSystem+"rollout status deployment/coredns")
}

// startCertManager runs it beside the cluster, as an administrator.
func startCertManager(t *testing.T) {
	t.Helper()
	dir, err := installed("install-cert-manager.sh")
	check(t, err)
	sh(t, "kubectl create --filename "+dir+"/definitions && kubectl wait --for condition=Established customresourcedefinitions --all")
	process, err := cluster.StartProcess("cert-manager", t.TempDir(), exec.Command(filepath.Join(dir, "cert-manager")))
	check(t, err)
	t.Cleanup(func() {
		if process.Kill(); t.Failed() {
			t.Log(process.Tail())
		}
	})
}
