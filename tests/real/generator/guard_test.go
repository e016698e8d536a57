// The refusal of a cluster that may be in use, and of objects that are somebody else's. Every server here is on loopback.

package generator

import (
	"context"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"weir.dev/tests/real/internal/benchrun"
	"weir.dev/tests/real/internal/cluster"
)

// weirInFrontOf starts a weir with the kubeconfig upstream, and returns the kubeconfig for its clients.
func weirInFrontOf(t *testing.T, upstream string) string {
	dir := t.TempDir()
	written := filepath.Join(dir, "kubeconfig")
	command := shared.WeirCommand(t.Context(), "serve", "--kubeconfig", upstream, "--listen", "127.0.0.1:0", "--write-kubeconfig", written)
	weir, err := cluster.StartProcess("weir", dir, command)
	check(t, err)
	t.Cleanup(weir.Kill)
	_, err = weir.AwaitOutput(t.Context(), `(?m)^ready: `)
	check(t, err)
	return written
}

func expectRefusal(t *testing.T, report benchrun.Report, reason string) {
	t.Helper()
	expectOutput(t, report, reason, "pass --i-own-this-cluster")
	if report.ExitCode != 2 {
		t.Errorf("exit code %d:\n%s", report.ExitCode, report.Output)
	}
}

func TestWeirsInFrontOfALocalClusterNeedNoConsent(t *testing.T) {
	complete(t, start(t, weirInFrontOf(t, weirInFrontOf(t, admin)), oneList))
}

func TestAWeirBehindAProxyNeedsConsent(t *testing.T) {
	const reason = "whose upstream is not on loopback"
	upstream, _ := proxied(t)
	inner := weirInFrontOf(t, upstream)
	expectRefusal(t, start(t, inner, oneList).Finish(), reason)
	expectRefusal(t, start(t, weirInFrontOf(t, inner), oneList).Finish(), reason)
	expectRefusal(t, start(t, admin, oneList+" --writes-to "+inner).Finish(), reason)
	expectRefusal(t, compare(t, admin, inner, oneList), reason)
	complete(t, start(t, inner, oneList+" --i-own-this-cluster"))
}

func TestNoLoadIsSentUntilAWeirHasTold(t *testing.T) {
	var status, others atomic.Int64
	silent := intercepted(t, func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != "/version" {
			others.Add(1)
		}
		w.Header().Set("Weir-Answered-By", "passed; not a read of objects")
		w.WriteHeader(int(status.Load()))
		return true
	})
	for _, words := range []string{"fill --count=1", "clean", smallFleet} {
		status.Store(http.StatusOK)
		expectRefusal(t, start(t, silent, words).Finish(), "does not tell")
		status.Store(http.StatusServiceUnavailable)
		expectOutput(t, start(t, silent, words).Finish(), "GET /version returned 503")
	}
	if others.Load() != 0 {
		t.Errorf("%d requests were sent", others.Load())
	}
}

// kubectl runs a command as the administrator, and returns its output.
func kubectl(t *testing.T, words string) string {
	t.Helper()
	out, err := shared.Kubectl(context.WithoutCancel(t.Context()), admin, strings.Fields(words)...).Output()
	check(t, err)
	return string(out)
}

// withoutObjects deletes the generator's objects, and fills the cluster again after the test.
func withoutObjects(t *testing.T) {
	t.Helper()
	ctx := context.WithoutCancel(t.Context())
	clean := func() {
		check(t, shared.WeirCommand(ctx, "bench", "clean", "--keep-namespaces", "--kubeconfig", admin).Run())
	}
	clean()
	t.Cleanup(func() {
		clean()
		check(t, fill(ctx))
	})
}

func TestAClusterWithOtherNodesNeedsConsentExceptForAClean(t *testing.T) {
	withoutObjects(t)
	kubectl(t, "create -f "+write(t, "{apiVersion: v1, kind: Node, metadata: {name: worker}}"))
	defer kubectl(t, "delete node worker")
	for _, endpoint := range []string{admin, weirInFrontOf(t, admin)} {
		expectRefusal(t, start(t, endpoint, "fill --count=1").Finish(), `did not create, "worker"`)
	}
	if nodes := kubectl(t, "get nodes --output=name"); nodes != "node/worker\n" {
		t.Errorf("the nodes are\n%s", nodes)
	}
	expectRefusal(t, start(t, kubeconfig(t, direct(t), "token: "+cluster.BobToken), oneList).Finish(), "does not list its Nodes (403")
	complete(t, start(t, admin, "fill --count=1 --i-own-this-cluster"))
	expectOutput(t, complete(t, start(t, admin, "clean --keep-namespaces")), "nodes: 1 deleted")
}

func TestAFleetChangesNoObjectThatOnlyHasItsName(t *testing.T) {
	for object, arguments := range map[string]string{
		"clusterrole weir-bench-reader":                             "--verb=list --resource=deployments",
		"clusterrolebinding weir-bench-nodes":                       "--clusterrole=view --user=carol",
		"rolebinding weir-bench-leases --namespace=kube-node-lease": "--clusterrole=view --user=carol",
	} {
		t.Run(strings.Fields(object)[0], func(t *testing.T) {
			withoutObjects(t)
			before := kubectl(t, "create "+object+" "+arguments+" --output=jsonpath={.metadata.resourceVersion}")
			defer kubectl(t, "delete "+object)
			report := start(t, admin, smallFleet+" --no-metrics").Finish()
			expectOutput(t, report, strings.Fields(object)[1]+" exists without the label")
			if after := kubectl(t, "get "+object+" --output=jsonpath={.metadata.resourceVersion}"); after != before || report.ExitCode != 2 {
				t.Errorf("exit code %d; the object was at %s and is at %s", report.ExitCode, before, after)
			}
		})
	}
}
