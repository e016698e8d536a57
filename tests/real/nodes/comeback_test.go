// weir doctor names the pods that stay at the apiserver after an outage of weir.

package nodes

import (
	"fmt"
	"net/http"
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
				awaitReport(t, inPod, restart)
			} else {
				assertContains(t, sh(t, inPod+" --role proxy"), "‼ routed pods cannot be checked", "administrator's kubeconfig")
			}

			t.Run("stranger", testAddressesAreHidden)

			sh(t, restart+" && "+strings.Replace(restart, "restart", "status", 1))
			assertContains(t, sh(t, "weir doctor"), "√ preferred pods have come back")
		})
	}
}

// awaitReport repeats a doctor in a pod of weir, which the others answer only once the cluster's DNS knows it.
func awaitReport(t *testing.T, doctor, part string) {
	t.Helper()
	await(t, "the doctor's report", func() error {
		if out := sh(t, doctor); !strings.Contains(out, part) {
			return fmt.Errorf("%q is missing in:\n%s", part, out)
		}
		return nil
	})
}

// testAddressesAreHidden asks each pod of weir from outside of it, with the Host that the doctor sends.
func testAddressesAreHidden(t *testing.T) {
	needOwnNetwork(t)
	stranger := http.Client{Timeout: requestTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	for _, pod := range podsOf(t, "weir") {
		if !isReady(pod) || pod.DeletionTimestamp != nil || pod.Labels["app.kubernetes.io/component"] == "shard" {
			continue
		}
		request, err := http.NewRequest(http.MethodGet, "http://"+pod.Status.PodIP+":9090/addresses", nil)
		check(t, err)
		request.Host = pod.Name
		response, err := stranger.Do(request)
		check(t, err)
		response.Body.Close()
		if response.StatusCode != http.StatusForbidden {
			t.Errorf("%s gives a stranger %d for /addresses", pod.Name, response.StatusCode)
		}
	}
}
