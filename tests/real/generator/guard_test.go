// The refusal of a cluster that a weir on loopback may reach on another machine. Every server here is on loopback.

package generator

import (
	"net/http"
	"path/filepath"
	"sync/atomic"
	"testing"

	"weir.dev/tests/real/cluster"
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

func expectRefusal(t *testing.T, report Report, reason string) {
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
