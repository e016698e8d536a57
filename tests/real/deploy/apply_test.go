// Server-side dry runs on a real apiserver.

package deploy

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// dryRun applies stdin in a server-side dry run that rejects unknown fields and treats warnings as errors.
var dryRun = []string{"apply", "--server-side", "--force-conflicts", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "--filename=-"}

func (p *plane) assertAccepted(t *testing.T, m manifests) {
	t.Helper()
	out := p.mustRun(t, m.text, "kubectl", dryRun...)
	if got := strings.Count(out, "serverside-applied (server dry run)"); got != len(m.objects) || got == 0 {
		t.Errorf("%d of %d objects were validated\n%s", got, len(m.objects), out)
	}
}

// assertPodsAdmitted dry-runs each pod template, because a workload is accepted even if its pods are not.
func (p *plane) assertPodsAdmitted(t *testing.T, m manifests) {
	t.Helper()
	admin := p.Upstream(cluster.AdminToken, "weir-deploy/pods")
	defer admin.Close()
	for _, w := range m.workloads(t) {
		pod := corev1.Pod{ObjectMeta: w.template.ObjectMeta, Spec: w.template.Spec}
		pod.Name = w.Name + "-0"
		path := "/api/v1/namespaces/" + w.Namespace + "/pods?dryRun=All&fieldValidation=Strict"
		// Admission learns of the PriorityClass through an informer.
		wait.Eventually(t, "a pod of "+w.Name+" is admitted", patience, func() error {
			response, err := admin.Write(t.Context(), http.MethodPost, path, must(json.Marshal(pod))(t))
			if warnings := response.Header.Values("Warning"); len(warnings) > 0 {
				t.Fatalf("%s: %v", w.Name, warnings)
			}
			return err
		})
	}
}

// defineCustomResources may run in several tests at once.
func (p *plane) defineCustomResources(t *testing.T) {
	t.Helper()
	definitions := inCheckout(t, "tests/real/deploy/testdata/definitions.yaml")
	p.mustRun(t, "", "kubectl", "apply", "--server-side", "--filename", definitions)
	// kubectl fails at once for a definition that has no conditions yet.
	wait.Eventually(t, "the definitions are established", patience, func() error {
		out, err := p.run("", "kubectl", "wait", "--for=condition=Established", "--timeout", patience.String(), "--filename", definitions)
		if err != nil {
			return fmt.Errorf("%w\n%s", err, out)
		}
		return nil
	})
}

func TestPlainManifestsAreAccepted(t *testing.T) {
	m, p := plain(t), must(installed())(t)
	p.assertAccepted(t, m)
	p.assertPodsAdmitted(t, m)
}

// TestChartIsAccepted covers both topologies with every optional part, in a restricted namespace.
func TestChartIsAccepted(t *testing.T) {
	const namespace = "trial"
	p := must(started())(t)
	restricted := named[corev1.Namespace](t, render(t, namespace, "--set=namespace.create=true"), namespace)
	p.mustRun(t, string(must(json.Marshal(restricted))(t)), "kubectl", "apply", "--filename=-")
	p.defineCustomResources(t)

	// The apiserver warns of the zone preference's older name.
	const current = "--kube-version=1.34.0"
	p.assertAccepted(t, render(t, namespace, current))
	p.assertAccepted(t, render(t, namespace, current, sharded))
	for _, args := range [][]string{
		{everything},
		{everything, sharded, certManager, "--set=certificates.nameConstraints=true"},
		{everything, certManager, "--set=certificates.issuerRef.name=ours,certificates.issuerRef.kind=ClusterIssuer,routing.enabled=auto"},
	} {
		m := render(t, namespace, append(args, current)...)
		p.assertAccepted(t, m)
		p.assertPodsAdmitted(t, m)
	}

	// The dry run can fail, for mistakes that are easy to miss in review.
	m := render(t, namespace, everything, sharded, certManager)
	mistakes := []struct{ from, to, message string }{
		{"runAsNonRoot: true", "runAsNonRoot: false", "runAsNonRoot"},
		{`drop: ["ALL"]`, "drop: []", "unrestricted capabilities"},
		{"podManagementPolicy:", "podManagmentPolicy:", "podManagmentPolicy"},
		{"jobLabel:", "jobLabels:", "jobLabels"},
		{"rotationPolicy: Never", "rotationPolicy: never", "rotationPolicy"},
	}
	text := m.text
	for _, mistake := range mistakes {
		text = strings.Replace(text, mistake.from, mistake.to, 1)
	}
	// The first two mistakes are in the Deployment, and each other one in an object of its own.
	out, err := p.run(text, "kubectl", dryRun...)
	for _, mistake := range mistakes {
		if err == nil || !strings.Contains(out, mistake.message) {
			t.Errorf("%s: %v\n%s", mistake.to, err, out)
		}
	}
}
