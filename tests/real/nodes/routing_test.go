// Routing by the label, in both topologies: who is routed, and what weir doctor says of it.

package nodes

import (
	"regexp"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// withoutDirectReads lets a test assert that no list of a routed pod reaches the apiserver.
const withoutDirectReads = "--set-string 'pods.extraEnv[0].name=WEIR_DIRECT_READS,pods.extraEnv[0].value=0'"

func TestRouting(t *testing.T) {
	for _, r := range []release{single, sharded} {
		t.Run(r.topology, func(t *testing.T) {
			r.install(t, "deploy/chart")
			for _, test := range []struct {
				name string
				run  func(*testing.T, release)
			}{
				{"labels", testLabels},
				{"doctor", testDoctor},
				{"rollout", testRollout},
				{"wrong-upstream", testWrongUpstream},
				{"cut-off", testCutOff},
				{"outage", testOutageOfTheAPIServer},
				{"killed", testKilledPods},
				{"alone", testRestartOfTheOnlyServer},
				{"audit", testAuditContainer},
				{"zero", testScaledToZero},
				{"crashing", testCrashing},
				{"uninstalled", testUninstalled},
			} {
				t.Run(test.name, func(t *testing.T) {
					logWeirOnFailure(t)
					r.ready(t)
					test.run(t, r)
				})
			}
		})
	}
}

func testLabels(t *testing.T, _ release) {
	routed := []*agents{
		workload{name: "namespace", namespaceLabel: "preferred"}.start(t),
		workload{name: "pod", namespaceLabel: "off", podLabel: "required"}.start(t),
		// The manifest alone must do it, so the label is taken off again.
		workload{name: "manifest", podLabel: "preferred", filter: `weir route -f "$manifest" | grep -v 'weir.dev/route:'`}.start(t),
	}
	direct := []*agents{
		workload{name: "unlabelled"}.start(t),
		workload{name: "off", namespaceLabel: "required", podLabel: "off"}.start(t),
	}
	for _, a := range routed {
		a.assertServed(t)
	}
	for _, a := range direct {
		a.assertDirect(t)
	}
}

var complaint = regexp.MustCompile(`(?m)^[‼×].*`)

func testDoctor(t *testing.T, r release) {
	doctor := "kubectl --namespace weir exec deployment/" + r.deployment + " -- weir doctor --in-cluster"
	routed := workload{name: "routed", namespaceLabel: "preferred"}.served(t)
	healthy := func(command string) string {
		out := sh(t, command)
		if complaint.MatchString(out) {
			t.Errorf("a healthy install has warnings:\n%s", out)
		}
		return out
	}
	if r == sharded {
		assertContains(t, sh(t, doctor+" --role proxy"), "‼ routed pods cannot be checked", "No check failed.")
		// A proxy may not read pods, so the report of routing needs an administrator.
		doctor = "weir doctor"
	}
	out := healthy(doctor)
	assertContains(t, out, routed.namespace, "weir-preferred-apiserver holds the apiserver's endpoints", "No check failed.")

	alone := workload{name: "alone", namespaceLabel: "preferred", edit: func(spec *corev1.PodSpec) {
		spec.Containers[0].Env = append(spec.Containers[0].Env, corev1.EnvVar{Name: "KUBERNETES_SERVICE_HOST", Value: "kubernetes.default.svc"})
	}}.start(t)
	alone.assertDirect(t)
	reason := podsOf(t, alone.namespace)[0].Annotations[notRoutedAnnotation]
	assertContains(t, reason, "KUBERNETES_SERVICE_HOST")
	sh(t, `kubectl create --filename - <<< '{"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
		"metadata": {"name": "no-egress", "namespace": "`+routed.namespace+`"}, "spec": {"podSelector": {}, "policyTypes": ["Egress"]}}'`)
	out, _ = shell.Run(doctor)
	t.Log(out)
	assertContains(t, out, alone.namespace, reason, "no-egress")
}
