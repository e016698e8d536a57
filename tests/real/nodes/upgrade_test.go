// Upgrades under running routed pods and forwarders, from the chart and the image of the last release.

package nodes

import (
	"fmt"
	"path/filepath"
	"testing"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

func TestUpgradesKeepRoutedPodsOnWeir(t *testing.T) {
	chart := filepath.Join(checkout, cluster.ReleasedChart)
	for _, r := range []release{single, sharded} {
		t.Run(r.topology, func(t *testing.T) {
			// With another port, only routing gives required pods their port 443.
			r.values += " --set service.port=6443 --set-string image.tag=" + cluster.ReleasedCommit
			r.install(t, chart+" --wait")
			logWeirOnFailure(t)
			awaitWebhook(t)
			preferred := workload{name: "preferred", namespaceLabel: "preferred"}.served(t)
			required := workload{name: "required", namespaceLabel: "required"}.served(t)

			// Each upgrade replaces weir's pods, so the clients connect anew with their old addresses and CAs.
			for _, change := range []string{"image.tag=local", "routing.enabled=false"} {
				t.Log(change)
				wait.Sleep(t.Context(), shortWatch)
				sh(t, "helm upgrade weir deploy/chart --namespace weir --reset-then-reuse-values --set "+change)
				awaitSettled(t)
				for _, a := range []*agents{preferred, required} {
					a.assertReads(t, resumeFromMirror)
					a.forget(t)
				}
			}
			workload{name: "late", namespaceLabel: "preferred"}.start(t).assertDirect(t)

			follow(t, "docs/guides/runbook.md", "--replicas 0")
			awaitSettled(t)
			preferred.assertReads(t, resumeAtAPIServer, resumeFromMirror)
		})
	}
}

func TestUpgradeKeepsForwardersOnWeir(t *testing.T) {
	f, haproxy := prepareForwarders(t)
	chart := filepath.Join(checkout, cluster.ReleasedChart)
	single.install(t, chart+" --set serve.drainSeconds=5")
	logWeirOnFailure(t)
	logNodesOnFailure(t)
	sh(t, fmt.Sprintf("helm upgrade weir %s --namespace weir --reuse-values --wait --set forwarder.enabled=true,forwarder.image=%s --set-string image.tag=%s",
		chart, haproxy, cluster.ReleasedCommit))
	awaitSettled(t)
	sh(t, "NODE=node1\n"+block(t, kubeadmGuide, "OnDelete"))
	follow(t, kubeadmGuide, `"RollingUpdate"`)
	f.assertAtWeir(t, ownNodes)

	sh(t, "helm upgrade weir deploy/chart --namespace weir --reset-then-reuse-values --wait --set image.tag=local")
	sh(t, inKubeSystem+"rollout status daemonset/weir-forwarder")
	awaitSettled(t)
	f.assertAtWeir(t, ownNodes)

	f.testUninstall(t)
	f.testMoveBack(t)
}
