// Tests that install the chart with helm and run its pods.

package deploy

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/pods"
	"weir.dev/tests/real/internal/roles"
	"weir.dev/tests/real/internal/wait"
)

// observed adds what some metrics need: a memory limit, which a pod has from its cgroup, and an audit log.
var observed = []string{
	"--set=serve.extraArgs={--memory-limit=1Gi,--audit-log-path=/var/log/weir/audit.log}",
	"--set=proxy.extraArgs={--memory-limit=1Gi,--audit-log-path=/var/log/weir/audit.log}",
	`--set-json=pods.extraVolumes=[{"name":"log","emptyDir":{}}]`,
	`--set-json=pods.extraVolumeMounts=[{"name":"log","mountPath":"/var/log/weir"}]`,
}

// install installs or upgrades the release in a namespace, and returns its objects. Helm's own validation takes
// seconds, so it is left to TestChartIsAccepted and the guides.
func (p *plane) install(t *testing.T, namespace string, args ...string) manifests {
	t.Helper()
	upgrade := []string{"upgrade", "--install", "weir", chartDir, "--namespace", namespace, "--create-namespace", "--disable-openapi-validation"}
	p.mustRun(t, "", "helm", append(upgrade, args...)...)
	return parse(t, string(must(p.shell.Command("helm", "get", "manifest", "weir", "--namespace", namespace).Output())(t)))
}

func TestSingleReleaseServes(t *testing.T) {
	t.Parallel()
	p := must(started())(t)
	p.mustRun(t, podAccount, "kubectl", "apply", "--filename=-")
	m := p.install(t, "single", append(observed, "--set=kubeconfig.namespaces={lock}")...)
	p.awaitRoles(t, m)
	p.prepareRouting(t, m)
	p.assertPodsAdmitted(t, m)
	s := p.start(t, m)
	weir := adminAt(t, forward(t, s.server, named[corev1.Secret](t, m, "weir-serving-tls").Data["ca.crt"]))
	p.awaitMirrored(t, weir)
	awaitLocalAuthorization(t, s.server)
	p.assertRolesSuffice(t, s, func(audit.Entry) bool { return false })
	assertSecretsPassed(t, weir)
	p.assertPodReadsThroughWeir(t, s.server)
	assertMetricsExported(t, s, weir)

	r := p.connectWebhook(t, m, s.server)
	r.assertRoutedPodReads(t, "preferred")
	r.assertRoutedPodReads(t, "required")
	r.assertLabelsSelect(t)
	r.assertTheGuideShowsTheChange(t)
	r.assertFallbackWritten(t)
	r.assertFallbackPinned(t)
	r.assertBundleKept(t)
	r.assertPodsStartWithoutWeir(t)
}

func TestTheDefaultsServePodsOfBothFamilies(t *testing.T) {
	t.Parallel()
	p := must(started())(t)
	for _, topology := range []string{"single", "sharded"} {
		m := p.install(t, "ipv6-"+topology, "--set=topology="+topology, "--set=shard.count=2,shard.replicas=1,routing.enabled=false")
		p.awaitRoles(t, m)
		s := p.startAt(t, m, func() string { return pods.IPv6 })
		p.awaitMirrored(t, adminAt(t, forward(t, s.server, named[corev1.Secret](t, m, "weir-serving-tls").Data["ca.crt"])))
		for _, pod := range s.all() {
			pod.IP = "127.0.0.1"
			if err := pod.Probe(pod.Container.ReadinessProbe); err != nil {
				t.Errorf("%s, over IPv4: %v", pod.Name, err)
			}
			pod.Process.Kill()
		}
	}
}

func TestShardedReleaseServes(t *testing.T) {
	t.Parallel()
	const namespace = "sharded"
	p := must(started())(t)
	p.mustRun(t, "", "kubectl", "create", "namespace", namespace)
	pki := filepath.Join(p.Dir, "pki")
	p.mustRun(t, "", "kubectl", "--namespace", namespace, "create", "secret", "generic", "front-proxy",
		"--from-file=client-ca.crt="+pki+"/ca.crt", "--from-file=tls.crt="+pki+"/proxy.crt", "--from-file=tls.key="+pki+"/proxy.key")
	m := p.install(t, namespace, append(observed, sharded, "--set=shard.count=2,shard.replicas=1,ticks.enabled=true",
		"--set=mirror={"+mirroredNames()+"},clientCertificates.secretName=front-proxy,service.port=6443")...)
	p.awaitRoles(t, m)
	p.awaitAllowed(t, userName(namespace, "weir-shard"), namespace, roles.Permission{Verb: "patch", Resource: "configmaps", Name: "weir-tick"})
	p.prepareRouting(t, m)
	p.assertPodsAdmitted(t, m)
	s := p.start(t, m)
	endpoint := forward(t, s.server, named[corev1.Secret](t, m, "weir-serving-tls").Data["ca.crt"])
	weir := adminAt(t, endpoint)
	p.awaitMirrored(t, weir)
	awaitLocalAuthorization(t, s.server)

	certificate := must(p.Certificate(cluster.ClientCertificate{Name: "ann", Groups: []string{"readers"}}))(t)
	reader := client.NewWithCertificate(endpoint, certificate, "", "weir-deploy/certificate")
	defer reader.Close()
	p.awaitMirrored(t, reader)
	assertSecretsPassed(t, reader)

	awaitTick(t, weir)
	// weir tries a tick for every resource, and the chart has no object for this one.
	p.assertRolesSuffice(t, s, func(e audit.Entry) bool { return e.Verb == "patch" && e.ObjectRef.Resource == "deployments" })
	assertMetricsExported(t, s, weir)

	r := p.connectWebhook(t, m, s.server)
	r.assertRoutedPodReads(t, "required")
	r.assertFallbackWritten(t)
}

func awaitLocalAuthorization(t *testing.T, server *pods.Pod) {
	t.Helper()
	wait.Eventually(t, "local authorization is ready", patience, func() error {
		if !strings.Contains(scrape(t, server), "\nweir_local_authorizer_ready 1\n") {
			return fmt.Errorf("not ready\n%s", server.Process.Tail())
		}
		return nil
	})
}

// awaitTick lists config maps after writes to another resource, until a tick proves a list fresh.
func awaitTick(t *testing.T, weir *client.Client) {
	t.Helper()
	wait.Eventually(t, "a tick proves a list", patience, func() error {
		must(weir.Write(t.Context(), http.MethodPost, "/api/v1/namespaces/default/secrets", []byte(`{"metadata":{"generateName":"elsewhere-"}}`)))(t)
		if by := weir.Must(t, client.Request{Path: "/api/v1/configmaps"}).Header.Get(client.AnsweredByHeader); by != "mirror; tick" {
			return fmt.Errorf("answered by %q", by)
		}
		return nil
	})
}

// podAccount is a service account that may list the config maps of its namespace, and nothing else.
const podAccount = `
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: app, namespace: lock}}
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: Role
    metadata: {name: app, namespace: lock}
    rules: [{apiGroups: [""], resources: [configmaps], verbs: [list]}]
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata: {name: app, namespace: lock}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: app}
    subjects: [{kind: ServiceAccount, name: app, namespace: lock}]
`

// assertPodReadsThroughWeir runs kubectl in a pod that mounts the kubeconfig ConfigMap. It must reach weir under the
// Service's name, with the pod's own token and namespace.
func (p *plane) assertPodReadsThroughWeir(t *testing.T, server *pods.Pod) {
	t.Helper()
	proxy := pods.ServiceProxy(t, p.Cluster, server)
	kubectl := func(args ...string) string {
		pod := pods.New(t, p.Cluster, "lock", "app", corev1.PodTemplateSpec{
			Spec: corev1.PodSpec{
				ServiceAccountName: "app",
				Containers: []corev1.Container{{
					Command:      append([]string{"kubectl"}, args...),
					Env:          []corev1.EnvVar{{Name: "KUBECONFIG", Value: "/etc/weir/kubeconfig"}, {Name: "HTTPS_PROXY", Value: proxy}},
					VolumeMounts: []corev1.VolumeMount{{Name: "weir", MountPath: "/etc/weir"}},
				}},
				Volumes: []corev1.Volume{{Name: "weir", VolumeSource: corev1.VolumeSource{
					ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "weir-kubeconfig"}},
				}}},
			},
		})
		pod.Start(t)
		<-pod.Process.Done()
		return string(must(os.ReadFile(pod.Process.Log))(t))
	}
	p.awaitAllowed(t, userName("lock", "app"), "lock", roles.Permission{Verb: "list", Resource: "configmaps"})
	timeout := "--request-timeout=" + patience.String()
	out := must(server.Process.AccessLog().RepeatCommand(func() string {
		return kubectl("get", "--raw", mirrored["configmaps"]+"&resourceVersion=0", "-v=8", timeout)
	}))(t)
	if !strings.Contains(out, client.AnsweredByHeader+": mirror") || !strings.Contains(out, `"name":"levels"`) {
		t.Errorf("no mirror served the pod:\n%s", out)
	}
	out = kubectl("get", "deployments", timeout)
	if !strings.Contains(out, `User "system:serviceaccount:lock:app" cannot list`) || !strings.Contains(out, `in the namespace "lock"`) {
		t.Errorf("the pod does not have its own identity and namespace:\n%s", out)
	}
}
