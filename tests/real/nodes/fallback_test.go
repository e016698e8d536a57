// The apiserver answers preferred pods while weir is scaled to zero, crashing or uninstalled.

package nodes

import (
	"strings"
	"testing"
)

func testScaledToZero(t *testing.T, r release) {
	preferred := workload{name: "preferred", namespaceLabel: "preferred"}.start(t)
	required := workload{name: "required", namespaceLabel: "required"}.start(t)
	preferred.assertServed(t)
	required.assertServed(t)

	assertNobodyIsRefused(t, func() { follow(t, "docs/guides/runbook.md", "--replicas 0") })
	missed := required.announce(t)
	// A watch may first resume at the other pod, which is draining too.
	preferred.assertReads(t, resumeAtAPIServer, resumeFromMirror)
	workload{name: "late", namespaceLabel: "required"}.start(t).assertDirect(t)
	for _, log := range required.logs(t) {
		if strings.Contains(log, missed) {
			t.Errorf("a required pod saw a change without weir:\n%s", log)
		}
	}

	r.scale(t, 2)
	required.awaitLine(t, missed)
}

func testCrashing(t *testing.T, r release) {
	preferred := workload{name: "preferred", namespaceLabel: "preferred"}.served(t)
	// The agent exits when it gets weir's arguments. A pod's image can change in place, so no rollout protects weir.
	servers := r.servers(t)
	for _, pod := range servers {
		sh(t, "kubectl --namespace weir set image pod/"+pod.Name+" 'weir="+agentImage+"'")
		t.Cleanup(func() { sh(t, "kubectl --namespace weir delete pod "+pod.Name) })
	}
	for _, pod := range servers {
		awaitRestart(t, pod, 2)
	}
	preferred.assertReads(t, resumeAtAPIServer, resumeFromMirror, listFromAPIServer)
	workload{name: "late", namespaceLabel: "preferred"}.start(t).assertDirect(t)
}

func testUninstalled(t *testing.T, _ release) {
	preferred := workload{name: "preferred", namespaceLabel: "preferred"}.served(t)
	assertNobodyIsRefused(t, func() { sh(t, "helm uninstall weir --namespace weir") })
	// weir loses its permissions while it drains, so informers may list again.
	preferred.awaitCurrent(t)
	preferred.awaitLine(t, " 200 apiserver\n")
	workload{name: "late", namespaceLabel: "preferred"}.start(t).assertDirect(t)
}
