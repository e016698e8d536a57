// Checks of the chart's values, and of the plain manifests against the chart.

package deploy

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"

	"weir.dev/tests/real/internal/manual"
)

// Arguments of helm.
const (
	sharded     = "--set=topology=sharded"
	everything  = "--values=testdata/everything.yaml"
	renderOnce  = "--set=certificates.renderOnce=true"
	certManager = "--set=certificates.source=certManager"
)

func TestChartPassesLint(t *testing.T) {
	for _, args := range [][]string{nil, {sharded, everything}} {
		args = append([]string{"lint", "--strict", "--kube-version=1.31.0", inCheckout(t, chartDir)}, args...)
		if out, err := exec.Command("helm", args...).CombinedOutput(); err != nil {
			t.Errorf("%q: %v\n%s", args, err, out)
		}
	}
}

func TestPlainManifestsAreRenderedFromTheChart(t *testing.T) {
	rendered := t.TempDir()
	if out, err := exec.Command(inCheckout(t, "deploy/render.sh"), rendered).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	diff := exec.Command("diff", "-ru", "-x", "README.md", inCheckout(t, "deploy/kubernetes"), rendered)
	if out, err := diff.CombinedOutput(); err != nil {
		t.Errorf("change deploy/chart only, and run deploy/render.sh: %v\n%s", err, out)
	}
	// A template that the script does not know would be missing from both directories.
	release := render(t, namespace, sharded, "--set=certificates.source=existing,namespace.create=true,ticks.enabled=true")
	if got, wanted := len(plain(t).objects), len(release.objects); got != wanted {
		t.Errorf("the plain manifests have %d of the chart's %d objects", got, wanted)
	}
}

func TestMistakesInValuesAreExplained(t *testing.T) {
	for set, message := range map[string]string{
		"topology=shards":                        "'single', 'sharded'",
		"replicas=3":                             "'replicas' not allowed",
		"serve.replica=3":                        "'replica' not allowed",
		"serve.memory=512m":                      "/serve/memory",
		"shard.count=257":                        "/shard/count",
		"image.repository=weir:local":            "/image/repository",
		"localAuthorization.authorizers=Webhook": "'auto', 'RBAC', 'Node,RBAC'",
		"mirror={deployments}":                   "such as deployments.apps.",
		"mirror={deployments.v1.apps}":           "such as deployments.apps.",
		"mirror={Pod}":                           "such as pods.",
		"mirror={ingress}":                       "such as ingresses.networking.k8s.io.",
		"mirror={*}":                             "is not the full name of a resource",
		"onDemand.events=never":                  "/onDemand/events",
		"onDemand.extraResources={secrets}":      "Name it in `preload`",
		"mirror={pods},onDemand.extraResources={podtemplates}":      "Move its resources to `mirror`",
		"onDemand.extraResources={*.}":                              "Name each built-in resource",
		"onDemand.extraResources={*.apps}":                          "Name each built-in resource",
		"onDemand.extraResources={*.coordination.k8s.io}":           "Name each built-in resource",
		"onDemand.extraResources={*.*}":                             "does not name one group",
		"onDemand.extraResources={*.v1.cilium.io}":                  "does not name one group",
		"mirror={*.cilium.io}":                                      "only onDemand.extraResources takes",
		"serve.extraArgs={--drain=1s}":                              "the chart already sets --drain=30s",
		"certificates.issuerRef.name=ours":                          "Set certificates.source=certManager",
		"certificates.extraIPs={weir.test}":                         "/certificates/extraIPs",
		"certificates.servingSecret=a,certificates.extraIPs={::1}":  "a serving certificate that you provide",
		"certificates.source=existing,kubeconfig.namespaces={a}":    "--set-file kubeconfig.caBundle=FILE",
		"kubeconfig.caBundle=ca.crt":                                "must hold PEM certificates",
		"audit.sink=stdout":                                         "/audit/sink",
		"audit.sink=webhook":                                        "need each other",
		"audit.webhookSecret=siem":                                  "need each other",
		"audit.sink=container,defaultAudit=false":                   "audit.sink has no effect",
		"audit.sink=container,serve.extraArgs={--audit-log-path=-}": "the chart already sets --audit-log-path",
		"preload={pods:yaml}":                                       "/preload/0",
		"preload={deployments:json}":                                "such as deployments.apps.",
		"onDemand.events=false,onDemand.resources={events}":         "Remove one of the two",
		"localAuthorization.trustAuthorizationConfig=true":          "Set localAuthorization.authorizers",
		"routing.enabled=true,certificates.source=certManager,certificates.issuerRef.name=ours": "needs the CA of certificates.issuerRef",
		"routing.enabled=yes":                                                             "/routing/enabled",
		"routing.enabled=true,certificates.source=existing":                               "routing.enabled=true needs weir's CA",
		"certificates.renderOnce=false,routing.enabled=true":                              "Every render would make new CAs",
		"certificates.nameConstraints=true":                                               "Set certificates.source=certManager without",
		"certificates.servingSecret=a,certificates.servingCAs={weir-serving-ca-2}":        "in kubeconfig.caBundle instead",
		"service.containerPort=9443":                                                      "Choose another",
		"service.nodePort=30443":                                                          "needs service.type NodePort",
		"forwarder.enabled=true":                                                          "or choose the address with service.clusterIP",
		forwarderOffline:                                                                  "--set-file forwarder.clusterCA=FILE",
		forwarderOffline + ",forwarder.clusterCA=ca.crt":                                  "forwarder.clusterCA must hold PEM",
		forwarderOffline + ",certificates.source=certManager":                             "forwarder.enabled needs weir's CA",
		forwarderOffline + ",certificates.renderOnce=false," + someClusterCA:              "needs a CA that lasts",
		forwarderOffline + ",forwarder.apiserver=," + someClusterCA:                       "Set forwarder.apiserver to the URL",
		forwarderOffline + ",forwarder.apiserver=a.test:6443," + someClusterCA:            "of the form https://HOST:PORT",
		forwarderOffline + ",forwarder.apiserver=https://127.0.0.1:7443," + someClusterCA: "depends on the forwarder",
		`pods.labels.weir\.dev/shard=a`:                                                   "Use another label",
	} {
		t.Run(set, func(t *testing.T) {
			t.Parallel()
			if _, err := template(t, namespace, "--set", set); err == nil || !strings.Contains(err.Error(), message) {
				t.Errorf("the error lacks %q: %v", message, err)
			}
		})
	}
}

func TestTheExampleValuesRender(t *testing.T) {
	// `helm install` reads these from the cluster.
	const fromCluster = "--set=forwarder.apiserver=https://api.weir.test," + someClusterCA
	for name, example := range map[string]struct {
		args []string
		// wanted are parts of the manifests that the default values do not give.
		wanted []string
	}{
		"managed": {wanted: []string{"--preload=pods:protobuf", "cert-manager.io"}},
		"kubeadm": {args: []string{fromCluster}, wanted: []string{
			"--client-ca-file=", "--upstream-authorizers=Node,RBAC", "kind: DaemonSet", "weir-node.sh",
		}},
		"cilium":  {args: []string{fromCluster}, wanted: []string{"kind: DaemonSet", "ciliumendpoints.cilium.io:json"}},
		"sharded": {wanted: []string{"--shards=4", "--drain=120s", "kind: PrometheusRule", "release: kube-prometheus-stack"}},
	} {
		m := render(t, namespace, append(example.args, "--values", inCheckout(t, "deploy/examples/"+name+".yaml"))...)
		for _, part := range example.wanted {
			if !strings.Contains(m.text, part) {
				t.Errorf("%s.yaml gives no %q", name, part)
			}
		}
	}
}

func TestTheKubeadmExampleBlocksNoDrain(t *testing.T) {
	for _, topology := range []string{"single", "sharded"} {
		m := render(t, namespace, "--values", inCheckout(t, "deploy/examples/kubeadm.yaml"), "--set=forwarder.enabled=false,topology="+topology)
		if strings.Contains(m.text, "kind: PodDisruptionBudget") {
			t.Errorf("the topology %s has a disruption budget", topology)
		}
	}
}

func TestAGroupOfCustomResourcesIsGranted(t *testing.T) {
	m := render(t, namespace, "--set=onDemand.extraResources={*.cilium.io,*.gateway.networking.k8s.io}")
	var whole []string
	for _, rule := range named[rbacv1.ClusterRole](t, m, "weir-mirrored").Rules {
		if slices.Contains(rule.Resources, "*") {
			whole = append(whole, rule.APIGroups...)
		}
	}
	if !slices.Equal(whole, []string{"cilium.io", "gateway.networking.k8s.io"}) {
		t.Errorf("weir may read all of %q", whole)
	}
}

func TestDefaultIsOneDeploymentOfServe(t *testing.T) {
	workloads := render(t, namespace).workloads(t)
	if len(workloads) != 1 || workloads[0].container().Args[0] != "serve" {
		t.Errorf("the default workloads are %v", workloads)
	}
}

func TestOnlyProxiesGetTheMemoryForLocalReplicas(t *testing.T) {
	for _, memory := range []string{"0", "1Gi"} {
		for _, w := range render(t, namespace, sharded, "--set=localReplicas.memory="+memory).workloads(t) {
			if args := w.container().Args; slices.Contains(args, "--local-replica-memory="+memory) == w.isShard() {
				t.Errorf("with localReplicas.memory=%s, %s has the arguments %q", memory, w.Name, args)
			}
		}
	}
}

func TestShardNodesGetOnlyTheTLSSettingTowardsTheAPIServer(t *testing.T) {
	const values = "topology=sharded,tls.minVersion=VersionTLS13,tls.cipherSuites={TLS_AES_128_GCM_SHA256},tls.curvePreferences={4588,23},tls.upstreamCurvePreferences={29,23}"
	for _, workload := range render(t, namespace, "--set", values).workloads(t) {
		args := workload.container().Args
		got := [4]string{flag(args, "upstream-tls-curve-preferences"), flag(args, "tls-min-version"), flag(args, "tls-cipher-suites"), flag(args, "tls-curve-preferences")}
		want := [4]string{"29,23", "VersionTLS13", "TLS_AES_128_GCM_SHA256", "4588,23"}
		if args[0] == "shard" {
			want = [4]string{"29,23"}
		}
		if got != want {
			t.Errorf("%s has %q, want %q", args[0], got, want)
		}
	}
}

func TestIPv4AloneCanBeChosen(t *testing.T) {
	for _, w := range render(t, namespace, sharded, "--set=pods.ipFamily=IPv4").workloads(t) {
		if args := w.container().Args; !strings.HasPrefix(flag(args, "listen"), "0.0.0.0:") || flag(args, "admin") != "0.0.0.0:9090" {
			t.Errorf("%s has the arguments %q", w.Name, args)
		}
	}
}

func TestValuesReachThePods(t *testing.T) {
	m := render(t, namespace, sharded, everything)
	for _, w := range m.workloads(t) {
		wanted := []string{"--admin=[::]:9090", "--idle=1h", "--preload=secrets:protobuf,nodes", "--discover-apiservers",
			"--listen=[::]:443", "--drain=90s", "--upstream-authorizers=Node,RBAC", "--route-listen=[::]:9443", "--route-cluster-domain=cluster.test"}
		if w.isShard() {
			wanted = append(wanted[:4], "--listen=[::]:7443", "--advertise=[$(POD_IP)]:7443", "--tick=weir", "--shards=2")
		}
		container, spec := w.container(), w.template.Spec
		for _, argument := range wanted {
			if !slices.Contains(container.Args, argument) {
				t.Errorf("%s lacks %s in %q", w.Name, argument, container.Args)
			}
		}
		if w.replicas != 3 || container.Image != "team/weir:20261227" || spec.PriorityClassName != "system-cluster-critical" ||
			len(spec.NodeSelector) != 2 || spec.NodeSelector["kubernetes.io/os"] != "linux" ||
			len(spec.Tolerations) != 1 || len(spec.ImagePullSecrets) != 1 || spec.Affinity == nil {
			t.Errorf("%s has %d replicas of %v", w.Name, w.replicas, spec)
		}
	}
	if grace := *m.server(t).Spec.Template.Spec.TerminationGracePeriodSeconds; grace != 130 {
		t.Errorf("a proxy that drains for 90 s is killed after %d s", grace)
	}
}

func TestUpstreamsOfTheUserReplaceDiscovery(t *testing.T) {
	m := render(t, namespace, sharded, "--set=shard.count=1,shard.extraArgs={--upstream,https://a.test},proxy.extraArgs={--upstream-connections=4}")
	for _, w := range m.workloads(t) {
		if args := w.container().Args; slices.Contains(args, "--discover-apiservers") == w.isShard() {
			t.Errorf("%s has the arguments %q", w.Name, args)
		}
	}
}

func TestPartsCanBeTurnedOff(t *testing.T) {
	m := render(t, namespace, sharded, "--set=certificates.source=existing,flowSchema.enabled=false",
		"--set=networkPolicy.enabled=false,localAuthorization.enabled=false,discoverApiservers=false")
	left := len(all[corev1.Secret](m)) + len(all[flowcontrolv1.FlowSchema](m)) + len(all[networkingv1.NetworkPolicy](m)) +
		len(all[rbacv1.RoleBinding](m))
	isLocal := func(role *rbacv1.ClusterRole) bool { return role.Name == "weir-local-authorization" }
	if left > 0 || slices.ContainsFunc(all[rbacv1.ClusterRole](m), isLocal) {
		t.Errorf("a part is left:\n%s", m.text)
	}
	if got := flag(m.server(t).Spec.Template.Spec.Containers[0].Args, "upstream-authorizers"); got != "none" {
		t.Errorf("--upstream-authorizers=%s", got)
	}
}

func TestTrustInAFileOfAuthorizersIsExplicit(t *testing.T) {
	for _, trust := range []bool{false, true} {
		values := []string{"--set=localAuthorization.authorizers=RBAC"}
		if trust {
			values = append(values, "--set=localAuthorization.trustAuthorizationConfig=true")
		}
		args := render(t, namespace, values...).server(t).Spec.Template.Spec.Containers[0].Args
		if slices.Contains(args, "--trust-authorization-config") != trust {
			t.Errorf("with %q the arguments are %q", values, args)
		}
	}
}

func TestReleasesInTwoNamespacesShareNoObject(t *testing.T) {
	taken := map[string]bool{}
	for _, object := range render(t, namespace, sharded, "--set=ticks.enabled=true").objects {
		taken[object.GetNamespace()+"/"+object.GetName()] = true
	}
	for _, object := range render(t, "other", sharded, "--set=ticks.enabled=true").objects {
		if key := object.GetNamespace() + "/" + object.GetName(); taken[key] {
			t.Errorf("both releases have the %T %s", object, key)
		}
	}
}

func TestReadmeNamesEveryValue(t *testing.T) {
	readme := must(manual.Read(chartDir + "/README.md"))(t)
	for key := range defaultValues(t) {
		if !strings.Contains(readme, "`"+key+"`") && !strings.Contains(readme, "`"+key+".") {
			t.Errorf("the chart's README lacks the value %s", key)
		}
	}
}
