// weir doctor names the pods that stay at the apiserver after an outage of weir.

package nodes

import (
	"strings"
	"testing"
)

func TestDoctorNamesPodsThatHaveNotComeBack(t *testing.T) {
	for _, r := range []release{single, sharded} {
		t.Run(r.topology, func(t *testing.T) {
			r.install(t, "deploy/chart --set serve.drainSeconds=5,proxy.drainSeconds=5")
			logWeirOnFailure(t)
			awaitWebhook(t)
			stuck := workload{name: "stuck", namespaceLabel: "preferred"}.served(t)
			r.scale(t, 0)
			stuck.awaitLine(t, " 200 apiserver\n")
			r.ready(t)

			restart := "kubectl --namespace " + stuck.namespace + " rollout restart deployment/agent"
			assertContains(t, sh(t, "weir doctor"), "‼ Deployment "+stuck.namespace+"/agent has not come back", restart)
			inPod := "kubectl --namespace weir exec deployment/" + r.deployment + " -- weir doctor --in-cluster"
			if r == single {
				assertContains(t, sh(t, inPod), restart)
			} else {
				assertContains(t, sh(t, inPod+" --role proxy"), "‼ routed pods cannot be checked", "administrator's kubeconfig")
			}

			sh(t, restart+" && "+strings.Replace(restart, "restart", "status", 1))
			assertContains(t, sh(t, "weir doctor"), "√ preferred pods have come back")
		})
	}
}
