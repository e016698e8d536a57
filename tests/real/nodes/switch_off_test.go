// Switching weir off refuses no connection of a preferred pod.

package nodes

import (
	"maps"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

const dialedAPIServer = "dial 200 apiserver\n"

// assertNobodyIsRefused runs clients that connect ten times a second while weir is switched off. The unrouted twin
// tells a fault of the cluster from one of weir.
func assertNobodyIsRefused(t *testing.T, switchOff func()) {
	t.Helper()
	dial := func(spec *corev1.PodSpec) {
		spec.Containers[0].Env = append(spec.Containers[0].Env, corev1.EnvVar{Name: "DIAL", Value: "1"})
	}
	routed := workload{name: "dialing", namespaceLabel: "preferred", replicas: 2, edit: dial}.start(t)
	twin := workload{name: "twin", edit: dial}.start(t)
	await(t, "responses from weir", func() error {
		counts := routed.dials(t)
		return errorUnless(counts["dial 200 mirror\n"]+counts["dial 200 passed\n"] > 0, "the outcomes are %v", counts)
	})
	twin.awaitLine(t, dialedAPIServer)
	if counts := routed.dials(t); counts[dialedAPIServer] > 0 {
		t.Fatalf("the routed clients do not all use weir: %v", counts)
	}
	// A pod's first requests may precede its network or its role.
	routed.forget(t)
	twin.forget(t)

	switchOff()
	awaitSettled(t)
	for _, a := range []*agents{twin, routed} {
		a.awaitLine(t, dialedAPIServer)
		counts := a.dials(t)
		t.Logf("%s: %v", a.namespace, counts)
		maps.DeleteFunc(counts, func(line string, _ int) bool { return strings.HasPrefix(line, "dial 200 ") })
		if len(counts) > 0 {
			t.Errorf("%s: these requests failed: %v", a.namespace, counts)
		}
		// They would take the CPU from the rest of the test.
		sh(t, "kubectl delete deployment agent --namespace "+a.namespace)
	}
}

// dials counts the lines of clients that run with DIAL.
func (a *agents) dials(t *testing.T) map[string]int {
	t.Helper()
	counts := map[string]int{}
	for _, log := range a.logs(t) {
		for line := range strings.Lines(log) {
			counts[line]++
		}
	}
	return counts
}
