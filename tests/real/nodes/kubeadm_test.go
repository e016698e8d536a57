// The guide for kubeadm, with its own commands, on a cluster that kubeadm sets up and upgrades.

package nodes

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/manual"
)

const (
	kubeadmGuide        = "docs/guides/kubeadm.md"
	controlPlaneLeftOut = "node1: unchanged: the kubelet of a control plane node"
)

// kubeadmRun is a cluster whose steps build on each other.
type kubeadmRun struct {
	machines
	// joined is the number of machines that are nodes.
	joined int
	// followed has the scripts of the guide's blocks that have run.
	followed map[string]bool
}

func TestKubeadm(t *testing.T) {
	if !isKubeadm {
		t.Skip("it needs WEIR_CLUSTER=kubeadm")
	}
	r := &kubeadmRun{machines: awaitMachines(t), joined: kubeadmNodes - 1, followed: map[string]bool{}}
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"init", r.testInit},
		{"install", r.testInstall},
		{"move", r.testMove},
		{"join", r.testJoin},
		{"drain", r.testDrain},
		{"upgrade", r.testUpgrade},
		{"renew", r.testRenew},
		{"restart", r.testRestart},
		{"update", r.testUpdate},
		{"back", r.testBack},
	} {
		if !t.Run(step.name, func(t *testing.T) {
			if admin != nil {
				logWeirOnFailure(t)
				logNodesOnFailure(t)
			}
			step.run(t)
		}) {
			return
		}
	}
	blocks, err := manual.Blocks(kubeadmGuide)
	check(t, err)
	for _, block := range blocks {
		if !r.followed[block.Script] && !strings.Contains(block.NotRun, "registry") {
			t.Errorf("no step runs %s", block)
		}
	}
}

func (r *kubeadmRun) block(t *testing.T, fragment string) string {
	t.Helper()
	script := block(t, kubeadmGuide, fragment)
	r.followed[script] = true
	return script
}

func (r *kubeadmRun) follow(t *testing.T, fragment string) string {
	t.Helper()
	return sh(t, "NODE=node2\n"+r.block(t, fragment))
}

func (r *kubeadmRun) copyCertificate(t *testing.T) {
	t.Helper()
	asRoot(t, r.machines[0], r.block(t, "create secret"))
}

func (r *kubeadmRun) testInit(t *testing.T) {
	r.loadImages(t)
	r.initCluster(t)
	join(t, r.machines[1])
	sh(t, inKubeSystem+"rollout status deployment/coredns")
	r.assertNodesWork(t)
}

func (r *kubeadmRun) testInstall(t *testing.T) {
	if out, err := shell.Run(r.block(t, "helm install")); err == nil || !strings.Contains(out, "create secret generic weir-front-proxy") {
		t.Fatalf("without the Secret: %v\n%s", err, out)
	}
	r.copyCertificate(t)
	r.follow(t, "helm install")
	r.assertAtWeir(t, 0, 0)
	assertContains(t, r.follow(t, "weir doctor"), "local authorization is on")
}

func (r *kubeadmRun) testMove(t *testing.T) {
	assertContains(t, r.follow(t, "--tls-server-name"), "ok")
	r.follow(t, "OnDelete")
	r.awaitDoctor(t, "‼ 1 of 2 nodes read from weir\n    kube-proxy is direct on node1\n")
	r.follow(t, `"RollingUpdate"`)
	r.assertAtWeir(t, 2, 0)

	r.follow(t, "> weir-node.sh")
	assertContains(t, r.follow(t, `ssh "$NODE"`), "node2: moved: the kubelet uses weir")
	r.assertAtWeir(t, 2, 1)
	assertContains(t, r.follow(t, "exit 255"), controlPlaneLeftOut, "node2: unchanged: ")
	r.assertAtWeir(t, 2, 1)
}

func (r *kubeadmRun) testJoin(t *testing.T) {
	join(t, r.machines[2])
	r.joined++
	// As in postKubeadmCommands, the node is not ready yet.
	assertContains(t, sh(t, "NODE=node3\n"+r.block(t, `ssh "$NODE"`)), "node3: moved: ")
	r.assertAtWeir(t, 3, 2)
}

// testDrain empties the only node that can run weir.
func (r *kubeadmRun) testDrain(t *testing.T) {
	sh(t, "kubectl drain node1 --ignore-daemonsets --delete-emptydir-data --timeout 4m")
	r.assertNodesWork(t)
	sh(t, "kubectl uncordon node1 && kubectl --namespace weir rollout status deployment/weir")
	r.assertAtWeir(t, 3, 2)
}

func (r *kubeadmRun) testUpgrade(t *testing.T) {
	asRoot(t, r.machines[0], "kubeadm upgrade apply "+newVersion+" --yes --force --ignore-preflight-errors all")
	for n, node := range r.machines {
		if n > 0 {
			asRoot(t, node, "kubeadm upgrade node --ignore-preflight-errors all")
		}
		asRoot(t, node, "systemctl restart kubelet")
	}
	assertContains(t, sh(t, inKubeSystem+"get pod kube-apiserver-node1 --output 'jsonpath={.spec.containers[0].image}'"), newVersion)
	sh(t, inKubeSystem+"rollout status daemonset/kube-proxy")
	r.assertAtWeir(t, 0, 2)

	r.copyCertificate(t)
	r.follow(t, "OnDelete")
	r.follow(t, `"RollingUpdate"`)
	r.assertAtWeir(t, 3, 2)
}

func (r *kubeadmRun) testRenew(t *testing.T) {
	asRoot(t, r.machines[0], r.block(t, "certs renew"))
	r.copyCertificate(t)
	date := sh(t, fmt.Sprintf("openssl x509 -noout -enddate -in %s/kubernetes/pki/front-proxy-client.crt", r.machines[0].home()))
	expiry, err := time.Parse("notAfter=Jan _2 15:04:05 2006 MST", strings.TrimSpace(date))
	check(t, err)
	for _, pod := range podsOf(t, "weir") {
		await(t, "the new certificate in "+pod.Name, func() error {
			metrics, err := fetch(pod.Status.PodIP+":9090", "/metrics")
			return errorUnless(strings.Contains(metrics, fmt.Sprintf(`"front-proxy"} %d`, expiry.Unix())), "it has another: %v", err)
		})
	}
	r.assertAtWeir(t, 3, 2)
}

func (r *kubeadmRun) testRestart(t *testing.T) {
	r.machines = r.restart(t)
	await(t, "the apiserver", func() error {
		_, err := shell.Run("kubectl get --raw /readyz")
		return err
	})
	r.assertAtWeir(t, 3, 2)
}

// testUpdate announces a second CA, which changes every kubelet's forwarder.
func (r *kubeadmRun) testUpdate(t *testing.T) {
	sh(t, "helm upgrade weir deploy/chart --namespace weir --reset-then-reuse-values --set 'certificates.servingCAs={weir-serving-ca,weir-serving-ca-2}'")
	r.follow(t, "> weir-node.sh")
	assertContains(t, r.follow(t, "exit 255"), controlPlaneLeftOut, "node2: moved: ", "node3: moved: ")
	r.assertAtWeir(t, 3, 2)
}

func (r *kubeadmRun) testBack(t *testing.T) {
	sh(t, "kubectl --namespace weir scale deployment/weir --replicas 0")
	await(t, "the end of weir", func() error { return errorUnless(len(podsOf(t, "weir")) == 0, "pods remain") })
	r.assertNodesWork(t)

	assertContains(t, r.follow(t, "-s back"), "node1: unchanged: ", "node2: moved back: ", "node3: moved back: ")
	r.follow(t, "projected: null")
	follow(t, installGuide, "helm uninstall")
	follow(t, kubeProxyGuide, "delete daemonset")
	r.follow(t, "delete secret")
	await(t, "the end of the forwarders", func() error {
		pods := sh(t, inKubeSystem+"get pods --output name")
		return errorUnless(!strings.Contains(pods, "forwarder"), "the pods are\n%s", pods)
	})
	r.assertNodesWork(t)
}

// assertAtWeir checks that the nodes work, and that the doctor and the nodes' sockets agree on who reads from weir.
func (r *kubeadmRun) assertAtWeir(t *testing.T, kubeProxies, kubelets int) {
	t.Helper()
	r.assertNodesWork(t)
	wanted := map[string]int{"kube-proxy": kubeProxies, "kubelet": kubelets}
	await(t, "the nodes' connections", func() error {
		found := r.countAtWeir(t)
		return errorUnless(maps.Equal(found, wanted), "these are at weir: %v", found)
	})
	switch {
	case kubeProxies == 0 && kubelets > 0:
		r.awaitDoctor(t, fmt.Sprintf("‼ 0 of %d nodes read from weir", r.joined), "kube-proxy is direct on node1, node2, node3\n")
	case kubeProxies == 0:
		r.awaitDoctor(t, fmt.Sprintf("‼ 0 of %d nodes read from weir\n    kube-proxy is direct on node1, node2\n", r.joined))
	case kubelets == 0:
		r.awaitDoctor(t, fmt.Sprintf("√ all nodes read from weir, except their kubelets: %d of %[1]d (kube-proxy on %[1]d)", r.joined))
	case kubelets < r.joined-1:
		r.awaitDoctor(t, fmt.Sprintf("‼ %d of %d nodes read from weir\n    kubelet is direct on node", kubelets+1, r.joined))
	default:
		r.awaitDoctor(t, fmt.Sprintf("√ all nodes read from weir: %d of %[1]d (kube-proxy on %[1]d, kubelet on %d)", r.joined, kubelets))
	}
}

// countAtWeir counts the nodes on which a program is connected only to its forwarder, and no forwarder to the apiserver.
func (r *kubeadmRun) countAtWeir(t *testing.T) map[string]int {
	t.Helper()
	counts := map[string]int{"kube-proxy": 0, "kubelet": 0}
	for _, node := range r.machines[:r.joined] {
		direct := node.sh(t, "ss --tcp --processes state established dst 192.0.2.11:6443")
		forwarded := node.sh(t, "ss --tcp --processes state established '( dport >= 7443 and dport <= 7445 )'")
		for program := range counts {
			name := `"` + program + `"`
			if strings.Contains(forwarded, name) && !strings.Contains(direct, name) && !strings.Contains(direct, `"haproxy"`) {
				counts[program]++
			}
		}
	}
	return counts
}

// awaitDoctor waits until the guide's check prints the parts, and warns of nothing else.
func (r *kubeadmRun) awaitDoctor(t *testing.T, parts ...string) {
	t.Helper()
	await(t, "the doctor", func() error {
		out, err := shell.Run(r.block(t, "weir doctor"))
		isTrue := err == nil && strings.Count(out, "‼") == strings.Count(strings.Join(parts, ""), "‼")
		for _, part := range parts {
			isTrue = isTrue && strings.Contains(out, part)
		}
		return errorUnless(isTrue, "want only %q: %v\n%s", parts, err, out)
	})
}

// assertNodesWork waits for a heartbeat of each node, and runs a new pod there.
func (r *kubeadmRun) assertNodesWork(t *testing.T) {
	t.Helper()
	began, label := time.Now(), fmt.Sprint("probe-", serial.Add(1))
	nodes := r.machines[:r.joined]
	for _, node := range nodes {
		await(t, "a new pod for "+node.name, func() error {
			_, err := admin.CoreV1().Pods("default").Create(t.Context(), &corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Name: label + "-" + node.name},
				Spec: corev1.PodSpec{
					NodeName: node.name, TerminationGracePeriodSeconds: new(int64(1)),
					Containers: []corev1.Container{{Name: "probe", Image: registry + "/pause:local"}},
				},
			}, metav1.CreateOptions{})
			return err
		})
	}
	for _, node := range nodes {
		name := label + "-" + node.name
		await(t, "the pod and the heartbeat of "+node.name, func() error {
			pod, podErr := admin.CoreV1().Pods("default").Get(t.Context(), name, metav1.GetOptions{})
			lease, leaseErr := admin.CoordinationV1().Leases("kube-node-lease").Get(t.Context(), node.name, metav1.GetOptions{})
			if podErr != nil || leaseErr != nil {
				return fmt.Errorf("%v, %v", podErr, leaseErr)
			}
			return errorUnless(isReady(*pod) && lease.Spec.RenewTime.After(began), "the lease is of %v, and the pod %v", lease.Spec.RenewTime, pod.Status)
		})
		sh(t, "kubectl delete pod --wait=false "+name)
	}
	sh(t, "kubectl wait --for condition=Ready nodes --all --timeout 2m")
}
