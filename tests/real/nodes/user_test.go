// weir under a user that the platform assigns.

package nodes

import (
	"fmt"
	"strings"
	"testing"
)

// The patch adds what OpenShift's admission would: a user that the image does not know, and an fsGroup.
func TestWeirRunsAsAnAssignedUser(t *testing.T) {
	needOwnNetwork(t)
	removeAtEnd(t)
	logWeirOnFailure(t)
	sh(t, "helm install weir deploy/chart --namespace weir --create-namespace --set pods.fixedUser=false,serve.replicas=1 "+imageValues)
	if context := sh(t, "kubectl --namespace weir get deployment weir --output 'jsonpath={..securityContext}'"); strings.Contains(context, "65532") {
		t.Errorf("the user is fixed: %s", context)
	}
	sh(t, `kubectl --namespace weir patch deployment weir \
		--patch '{"spec": {"template": {"spec": {"securityContext": {"runAsUser": 54321, "fsGroup": 54321}}}}}'`)
	awaitSettled(t)
	awaitWebhook(t)
	workload{name: "routed", namespaceLabel: "required"}.served(t)

	pod := podsOf(t, "weir")[0]
	id := strings.TrimPrefix(pod.Status.ContainerStatuses[0].ContainerID, "containerd://")
	assertContains(t, sh(t, fmt.Sprint(ctr(pod.Spec.NodeName), " containers info ", id)), `"uid": 54321`)
}
