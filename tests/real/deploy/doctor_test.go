// Tests the advice of `weir doctor` against the chart.

package deploy

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/pods"
	"weir.dev/tests/real/internal/wait"
)

const sluices = `{"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "sluices.weir.test"},
	"spec": {"group": "weir.test", "scope": "Cluster", "names": {"plural": "sluices", "kind": "Sluice"},
	"versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}}`

func TestDoctorsCommandAddsACustomResourceAndKeepsTheOthers(t *testing.T) {
	t.Parallel()
	p := must(started())(t)
	p.mustRun(t, sluices, "kubectl", "create", "--validate=false", "--filename=-")
	m := p.install(t, "advised", sharded, "--set=shard.count=1,shard.replicas=1,routing.enabled=false,shard.extraArgs={--memory-limit=1Gi}",
		"--set=preload={secrets},audit.sink=container,onDemand.extraResources={*.all.test,tanks.weir.test}")
	p.awaitRoles(t, m)
	s := p.start(t, m)
	weir := adminAt(t, forward(t, s.server, named[corev1.Secret](t, m, "weir-serving-tls").Data["ca.crt"]))
	wait.Eventually(t, "sluices are served", patience, func() error {
		if response, err := weir.Send(t.Context(), client.Request{Path: "/apis/weir.test/v1/sluices"}); err != nil || response.Status != http.StatusOK {
			return fmt.Errorf("status %d, %v", response.Status, err)
		}
		return nil
	})
	weir.Get(t, "/apis/coordination.k8s.io/v1/leases")

	// The doctor has only a proxy's permissions.
	diagnose := func(name string, target *pods.Pod, parts ...string) string {
		template := m.server(t).Spec.Template.DeepCopy()
		template.Spec.Containers[0].Args = []string{"doctor", "--in-cluster", "--role=proxy"}
		doctor := pods.New(t, p.Cluster, "advised", name, *template)
		doctor.Args = append(doctor.Args, "--admin="+target.Address("admin"))
		doctor.Start(t)
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		report := must(doctor.Process.AwaitOutput(ctx, `(?s).* failed\.\n`))(t)[0]
		for _, part := range append(parts, "√ the peer certificate", "√ the peer-ca certificate", "√ the upstream-ca certificate") {
			if !strings.Contains(report, part) {
				t.Fatalf("%q is missing in:\n%s", part, report)
			}
		}
		return report
	}
	diagnose("doctor-1", s.shards[0], "√ the mirrors fit in the memory limit")
	report := diagnose("doctor-2", s.server, "‼ a process of weir cannot be checked",
		"'onDemand.extraResources={*.all.test,tanks.weir.test,sluices.weir.test}'")
	command := regexp.MustCompile(`helm upgrade .*`).FindString(report)
	p.mustRun(t, "", "sh", "-c", strings.Replace(command, "deploy/chart", chartDir, 1)+" --disable-openapi-validation")
	diagnose("doctor-3", s.server, "√ weir may mirror the custom resources")
}

// The doctor reviews every release, so this test runs before the parallel ones install theirs.
func TestDoctorFailsForABrokenInstallAndItsCommandRestoresTheBindings(t *testing.T) {
	p := must(started())(t)
	r := release{p, "broken"}
	m := p.install(t, r.namespace, "--set=routing.enabled=false,mirror={pods},serve.replicas=1")
	diagnose := func(parts ...string) (report string) {
		t.Helper()
		wait.Eventually(t, "the doctor reports it", patience, func() error {
			var err error
			report, err = p.run("", "weir", "doctor")
			for _, part := range parts {
				if err == nil || !strings.Contains(report, part) {
					return fmt.Errorf("want a failure with %q, got %v:\n%s", part, err, report)
				}
			}
			return nil
		})
		return report
	}

	template := m.server(t).Spec.Template
	r.write(t, http.MethodPost, r.path("pods"), corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "weir-1", Labels: template.Labels}, Spec: template.Spec})
	r.patch(t, r.path("pods/weir-1/status"), "application/merge-patch+json", `{"status": {"containerStatuses": [{"name": "weir",
		"state": {"waiting": {"reason": "ImagePullBackOff", "message": "no such image"}}}]}}`)
	p.mustRun(t, "", "kubectl", "delete", "clusterrolebinding/weir-mirrored-broken", "rolebinding/weir-apiservers-broken", "clusterrole/weir-shard-broken")
	report := diagnose("× Deployment broken/weir has no ready pod\n    weir-1: ImagePullBackOff (no such image)\n",
		"× the service account broken/weir lacks permissions\n    the ClusterRole weir-shard-broken does not exist; ",
		"weir-mirrored-broken is not bound to it, so it may not list and watch pods", "weir-apiservers-broken is not bound")
	if strings.Contains(report, "√ weir may ") {
		t.Errorf("the report has the administrator's permissions:\n%s", report)
	}

	command := regexp.MustCompile(`helm upgrade .* --namespace broken .*`).FindString(report)
	p.mustRun(t, "", "sh", "-c", strings.Replace(command, "deploy/chart", chartDir, 1)+
		" --disable-openapi-validation --set=topology=sharded,shard.count=1,transition.keepTopology=true")
	diagnose("√ the service account broken/weir has its permissions", "√ the service account broken/weir-shard has its permissions",
		"‼ the change of topology is not complete\n    Deployment broken/weir and Deployment broken/weir-proxy both exist")

	const incomplete = "× the release in broken lacks a workload\n    "
	p.mustRun(t, "", "kubectl", "delete", "--namespace=broken", "deployments,statefulsets", "--all")
	if report = diagnose(incomplete + "its Services exist, but no Deployment runs `weir serve`"); strings.Contains(report, "not installed") {
		t.Errorf("the report denies the release:\n%s", report)
	}
	command = regexp.MustCompile(`helm upgrade .* --namespace broken .*`).FindString(report)
	p.mustRun(t, "", "sh", "-c", strings.Replace(command, "deploy/chart", chartDir, 1)+
		" --disable-openapi-validation --set=shard.count=2,transition.keepTopology=false")
	p.mustRun(t, "", "kubectl", "delete", "--namespace=broken", "statefulset/weir-shard-1")
	diagnose(incomplete + "these shards have no StatefulSet: 1\n")
}
