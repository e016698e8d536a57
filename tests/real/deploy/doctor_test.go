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

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/pods"
	"weir.dev/tests/real/wait"
)

const sluices = `{"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "sluices.weir.test"},
	"spec": {"group": "weir.test", "scope": "Cluster", "names": {"plural": "sluices", "kind": "Sluice"},
	"versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}}`

func TestDoctorsCommandAddsACustomResourceAndKeepsTheOthers(t *testing.T) {
	t.Parallel()
	p := must(started())(t)
	p.mustRun(t, sluices, "kubectl", "create", "--validate=false", "--filename=-")
	m := p.install(t, "advised", sharded, "--set=shard.count=1,shard.replicas=1,routing.enabled=false,shard.extraArgs={--memory-limit=1Gi}",
		"--set=preload={secrets},onDemand.extraResources={*.all.test,tanks.weir.test}")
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
	report := diagnose("doctor-2", s.server, "‼ every process of weir can be checked",
		"'onDemand.extraResources={*.all.test,tanks.weir.test,sluices.weir.test}'")
	command := regexp.MustCompile(`helm upgrade .*`).FindString(report)
	p.mustRun(t, "", "sh", "-c", strings.Replace(command, "deploy/chart", chartDir, 1)+" --disable-openapi-validation")
	diagnose("doctor-3", s.server, "√ weir may mirror the custom resources")
}
