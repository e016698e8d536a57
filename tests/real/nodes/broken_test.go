// A weir that reaches no apiserver gets out of the way, unless the apiserver is down for its clients too.

package nodes

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/wait"
)

// longOutage is enough for a weir that is cut off to end all of its connections.
const longOutage = 60 * time.Second

func needOwnNetwork(t *testing.T) {
	t.Helper()
	if ownDir == "" {
		t.Skip("it needs the network and the processes of the tests' own cluster")
	}
}

// awaitProbe waits until the pods' admin ports respond to a path with a status.
func awaitProbe(t *testing.T, pods []corev1.Pod, path string, status int) {
	t.Helper()
	prober := http.Client{Timeout: requestTimeout}
	for _, pod := range pods {
		await(t, path+" of "+pod.Name, func() error {
			response, err := prober.Get("http://" + pod.Status.PodIP + ":9090" + path)
			if err != nil {
				return err
			}
			response.Body.Close()
			return errorUnless(response.StatusCode == status, "got %s", response.Status)
		})
	}
}

func testWrongUpstream(t *testing.T, r release) {
	needOwnNetwork(t)
	a := workload{name: "preferred", namespaceLabel: "preferred"}.served(t)
	good := r.servers(t)
	component := good[0].Spec.Containers[0].Args[0]
	t.Cleanup(func() { sh(t, "helm rollback weir --namespace weir") })
	sh(t, upgrade+"--set '"+component+".extraArgs={--upstream=https://127.0.0.1:1}'")

	var bad []corev1.Pod
	await(t, "the new pod", func() error {
		bad = slices.DeleteFunc(r.servers(t), func(pod corev1.Pod) bool {
			return pod.GenerateName == good[0].GenerateName || pod.Status.PodIP == ""
		})
		return errorUnless(len(bad) > 0, "it has no address")
	})
	// From here on, only the apiserver is missing.
	awaitProbe(t, bad, "/readyz", http.StatusOK)
	if out, err := shell.Run("kubectl --namespace weir wait --for condition=Ready --timeout 8s pod/" + bad[0].Name); err == nil {
		t.Error(out)
	}
	for _, kept := range good {
		if !slices.ContainsFunc(r.servers(t), func(pod corev1.Pod) bool { return pod.UID == kept.UID && isReady(pod) }) {
			t.Errorf("%s no longer serves", kept.Name)
		}
	}
	a.assertStayed(t)
}

// testCutOff has both kinds of firewall, one in each topology.
func testCutOff(t *testing.T, r release) {
	needOwnNetwork(t)
	preferred := workload{name: "preferred", namespaceLabel: "preferred", replicas: 3}.served(t)
	required := workload{name: "required", namespaceLabel: "required"}.served(t)
	verdict := map[release]string{single: "drop", sharded: "reject with tcp reset"}[r]
	nft(t, "add table ip faults; add chain ip faults input { type filter hook input priority 0; }")
	t.Cleanup(func() { nft(t, "delete table ip faults") })
	for _, pod := range podsOf(t, "weir") {
		nft(t, fmt.Sprintf("add rule ip faults input ip saddr %s tcp dport 6443 %s", pod.Status.PodIP, verdict))
	}
	began := time.Now()
	preferred.awaitCurrent(t)
	preferred.awaitLine(t, " 200 apiserver\n")
	t.Logf("the informers were current again after %v", time.Since(began).Round(time.Second))

	nft(t, "flush table ip faults")
	awaitSettled(t)
	required.assertStayed(t)
}

// nft changes the firewall in the network namespace of the own cluster's control plane.
func nft(t *testing.T, commands string) {
	t.Helper()
	sh(t, fmt.Sprintf("bash %s/nft.sh '%s'", ownDir, commands))
}

func testOutageOfTheAPIServer(t *testing.T, r release) {
	needOwnNetwork(t)
	a := workload{name: "preferred", namespaceLabel: "preferred", replicas: 4}.served(t)
	servers := r.servers(t)
	withoutAPIServer(t, func() {
		awaitProbe(t, servers, "/readyz?serving", http.StatusServiceUnavailable)
		awaitProbe(t, servers, "/readyz", http.StatusOK)
		wait.Sleep(t.Context(), longOutage)
	})
	// These show that the kubelets have published any old status, and that kube-proxy follows the endpoints again.
	runPods(t, ownNodes)
	assertNewServiceWorks(t)
	r.ready(t)
	a.assertStayed(t)
}

func withoutAPIServer(t *testing.T, meanwhile func()) {
	t.Helper()
	sh(t, "echo > "+ownDir+"/kube-apiserver.stop")
	defer func() {
		sh(t, "cat "+ownDir+"/kube-apiserver.stopped")
		await(t, "the apiserver", func() error { return admin.RESTClient().Get().AbsPath("/readyz").Do(t.Context()).Error() })
	}()
	meanwhile()
}

// assertStayed fails unless the agents become current without a response that bypassed weir.
func (a *agents) assertStayed(t *testing.T) {
	t.Helper()
	a.awaitCurrent(t)
	for pod, log := range a.logs(t) {
		if strings.Contains(log, " 200 apiserver\n") {
			t.Errorf("%s has left weir:\n%s", pod, log)
		}
	}
}
