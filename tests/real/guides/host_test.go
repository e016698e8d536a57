// The guides that run weir on a host outside the cluster.

package guides

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/pods"
	"weir.dev/tests/real/internal/wait"
)

func TestTheGuidesOutsideTheCluster(t *testing.T) {
	r := newReader(t, hostPages)
	followTheTrial(t, r)
	followTroubleshooting(t, r)
	followAudit(t, r)
	followRunningForOthers(t, r)
	followTicks(t, r)
	followKubelets(t, r)
}

// followTheTrial also follows the pages that expect the trial's weir to be running.
func followTheTrial(t *testing.T, r *reader) {
	r.run(inFront, "--write-kubeconfig")
	assertFromMirror(t, r.server, "pods", func() string { return r.run(inFront, "--kubeconfig ~/.kube/weir.kubeconfig") })
	assertContains(t, r.sh("kubectl --kubeconfig ~/.kube/weir.kubeconfig auth whoami"), "kubernetes-admin")

	assertContains(t, r.runAll(monitoring), "Mirrors", "pods", "kubectl/")

	var all, upper corev1.PodList
	pods.Get(t, plane, "/api/v1/pods", &all)
	if err := json.Unmarshal([]byte(r.run(shardedWatches, "shardSelector")), &upper); err != nil {
		t.Fatal(err)
	}
	wanted := slices.DeleteFunc(all.Items, func(pod corev1.Pod) bool {
		hash := fnv.New64a()
		hash.Write([]byte(pod.UID))
		return hash.Sum64() < 1<<63
	})
	// This apiserver would ignore the selector, and send no shardInfo.
	if upper.ShardInfo == nil || !slices.EqualFunc(upper.Items, wanted, func(a, b corev1.Pod) bool { return a.UID == b.UID }) {
		t.Errorf("the upper half has %d pods, not %d, and the shardInfo %v", len(upper.Items), len(wanted), upper.ShardInfo)
	}
}

// followTroubleshooting compares the page's `text` blocks with the output of its commands.
func followTroubleshooting(t *testing.T, r *reader) {
	shown := regexp.MustCompile("(?s)```text\n(.*?)```").FindAllStringSubmatch(readPage(t, trouble), -1)
	if len(shown) != 3 {
		t.Fatalf("%s shows %d outputs, want 3", trouble, len(shown))
	}
	// A new process, so that `weir status` counts only this page's requests.
	r.run(trouble, "--mirror pods --write-kubeconfig")
	assertContains(t, r.run(trouble, "get --raw"), shown[0][1])
	wait.Eventually(t, "the page's section in `weir status`", patience, func() error {
		if out := r.run(trouble, "weir status"); !strings.Contains(out, shown[1][1]) {
			return fmt.Errorf("it prints\n%s", out)
		}
		return nil
	})
	r.run(trouble, "--mirror pods,configmaps")
	assertContains(t, assertFromMirror(t, r.server, "configmaps", func() string { return r.run(trouble, "get --raw") }), shown[2][1])
}

func followAudit(t *testing.T, r *reader) {
	r.run(auditing, "--audit-log-path")
	assertFromMirror(t, r.server, "secrets", func() string {
		return r.sh("kubectl --kubeconfig ~/.kube/weir.kubeconfig get --raw '/api/v1/secrets?resourceVersion=0' -v=8")
	})
	wait.Eventually(t, "the read in weir's audit log", patience, func() error {
		log := readFile(t, r.path("audit.log"))
		if !strings.Contains(log, "/api/v1/secrets?resourceVersion=0") || !strings.Contains(log, `"kubernetes-admin"`) {
			return fmt.Errorf("the log has %q", log)
		}
		return nil
	})
}

func followRunningForOthers(t *testing.T, r *reader) {
	t.Cleanup(func() {
		r.sh(`kubectl --namespace kube-system delete serviceaccount weir
			weir rbac --built-in --local-authorization --service-account kube-system:weir --proxy-service-account kube-system:weir | kubectl delete -f -`)
	})
	r.run(inFront, "weir rbac")
	r.run(inFront, "create token")
	r.export("WEIR_HOST", "localhost")
	r.run(authentication, "openssl")
	if out, err := r.try(`server=$(kubectl config view --minify --output 'jsonpath={.clusters[0].cluster.server}')
		kubectl --kubeconfig /dev/null --server "$server" --certificate-authority /etc/kubernetes/pki/ca.crt \
		--client-certificate ~/.weir/tls.crt --client-key ~/.weir/tls.key get --raw /api`); err == nil || !strings.Contains(out, "logged in") {
		t.Errorf("the apiserver must refuse the serving certificate from a client: %v\n%s", err, out)
	}

	assertContains(t, r.runAll(doctor), "No check failed.")

	began := time.Now()
	r.run(inFront, "weir serve --kubeconfig ~/.weir/identity.kubeconfig")
	assertFromMirror(t, r.server, "deployments", func() string { return r.run(inFront, "--server https://weir.example.com") })
	auditLog.Fence(t, "weir-guides/identity")
	feed := audit.Filter{User: "system:serviceaccount:kube-system:weir", Resource: "deployments", Since: began}
	if requests, err := auditLog.Requests(feed); err != nil || len(requests) == 0 {
		t.Errorf("weir did not read deployments as its service account: %v", err)
	}
}

// followTicks checks the permission only. The package deploy tests ticks themselves.
func followTicks(t *testing.T, r *reader) {
	r.run(ticks, "weir-tick")
	r.sh("kubectl --namespace weir-ticks get configmap weir-tick")
	r.awaitAllowed("kube-system:weir", "patch configmap/weir-tick --namespace weir-ticks")
}

// followKubelets has no forwarder. The package nodes runs the blocks that need one.
func followKubelets(t *testing.T, r *reader) {
	const kubelet = "kubectl --kubeconfig /etc/kubernetes/kubelet.conf --server https://weir.example.com:6543 "
	conf := r.path("etc/kubernetes/kubelet.conf")
	writeKubeadmKubeconfig(t, conf, cluster.ClientCertificate{Name: "system:node:gate-1", Groups: []string{"system:nodes"}})

	r.run(kubelets, "weir serve")
	assertFromMirror(t, r.server, "pods", func() string {
		return r.sh(kubelet + "-v=8 get --raw '/api/v1/pods?fieldSelector=spec.nodeName=gate-1&watch=1&resourceVersion=0&timeoutSeconds=1'")
	})

	// The heartbeat passes through as the node, and the pods of other nodes stay hidden.
	assertContains(t, r.sh(kubelet+`create --raw /apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases -v=8 -f - <<< \
		'{"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "gate-1"}}'`),
		"201 Created", "Weir-Answered-By: passed")
	out, err := r.try(kubelet + "get --raw '/api/v1/pods?fieldSelector=spec.nodeName=gate-2&resourceVersion=0'")
	if err == nil || !strings.Contains(out, `User "system:node:gate-1" cannot list`) {
		t.Errorf("the pods of another node: %v\n%s", err, out)
	}
}
