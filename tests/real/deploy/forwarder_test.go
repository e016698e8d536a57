// The forwarder's objects. The package forwarder runs its configuration, and the package nodes its pods.

package deploy

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/manual"
	"weir.dev/tests/real/internal/pods"
	"weir.dev/tests/real/internal/wait"
)

const (
	forwarderOn = "--set=forwarder.enabled=true"
	// forwarderOffline has what `helm template` cannot read, but for the cluster's CA.
	forwarderOffline = "forwarder.enabled=true,service.clusterIP=10.0.0.77,forwarder.apiserver=https://api.weir.test"
	someClusterCA    = "forwarder.clusterCA=-----BEGIN CERTIFICATE-----"
	withForwarder    = "--set=" + forwarderOffline + "," + someClusterCA
)

func forwarderPod(t *testing.T, m manifests) corev1.PodTemplateSpec {
	t.Helper()
	return named[appsv1.DaemonSet](t, m, "weir-forwarder").Spec.Template
}

func variables(pod corev1.PodSpec) map[string]string {
	found := map[string]string{}
	for _, variable := range pod.Containers[0].Env {
		found[variable.Name] = variable.Value
	}
	return found
}

func TestTheForwarderNamesWeirsNamespaceForTheDoctor(t *testing.T) {
	t.Parallel()
	annotations := named[appsv1.DaemonSet](t, render(t, "elsewhere", withForwarder), "weir-forwarder").Annotations
	if annotations["weir.dev/namespace"] != "elsewhere" {
		t.Errorf("the annotations are %v", annotations)
	}
}

func TestAUsersSyncOptionDoesNotLetArgoCDPruneTheForwardersService(t *testing.T) {
	t.Parallel()
	m := render(t, namespace, withForwarder, `--set=service.annotations.argocd\.argoproj\.io/sync-options=Replace=true`)
	if got := named[corev1.Service](t, m, "weir").Annotations["argocd.argoproj.io/sync-options"]; got != "Replace=true,Prune=false" {
		t.Errorf("the options are %q", got)
	}
}

func TestTheForwarderGetsItsAddresses(t *testing.T) {
	t.Parallel()
	for set, wanted := range map[string]string{
		"service.port=6443":                       "10.0.0.77:443 api.weir.test:443",
		"service.port=6443,routing.enabled=false": "10.0.0.77:6443 api.weir.test:443",
		"service.clusterIP=2001:db8::7,forwarder.apiserver=https://[2001:db8::1]": "[2001:db8::7]:443 [2001:db8::1]:443",
	} {
		env := variables(forwarderPod(t, render(t, namespace, withForwarder, "--set", set)).Spec)
		if got := env["WEIR"] + " " + env["APISERVER"]; got != wanted {
			t.Errorf("%s gives %s, not %s", set, got, wanted)
		}
	}
}

func TestTheForwarderRunsOnEveryLinuxNodeButFargate(t *testing.T) {
	t.Parallel()
	affinity := nodeaffinity.GetRequiredNodeAffinity(&corev1.Pod{Spec: forwarderPod(t, render(t, namespace, withForwarder)).Spec})
	for computeType, wanted := range map[string]bool{"": true, "hybrid": true, "fargate": false} {
		node := corev1.Node{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{corev1.LabelOSStable: "linux"}}}
		if computeType != "" {
			node.Labels["eks.amazonaws.com/compute-type"] = computeType
		}
		if got := must(affinity.Match(&node))(t); got != wanted {
			t.Errorf("a node with the labels %v gets a forwarder: %t", node.Labels, got)
		}
	}
}

func TestOtherValuesAndANewCARestartNoForwarder(t *testing.T) {
	t.Parallel()
	before := forwarderPod(t, render(t, namespace, withForwarder))
	if after := forwarderPod(t, render(t, namespace, withForwarder, everything, sharded)); !reflect.DeepEqual(before, after) {
		t.Errorf("the pod was %v\nand is %v", before, after)
	}
}

func TestTheStaticPodIsTheChartsForwarder(t *testing.T) {
	t.Parallel()
	static := all[corev1.Pod](parse(t, must(manual.Read("deploy/chart/files/forwarder-pod.yaml"))(t)))[0].Spec
	chart := forwarderPod(t, render(t, namespace, withForwarder)).Spec
	own, other := variables(static), variables(chart)
	if own["LISTEN"] == other["LISTEN"] || !slices.Equal(slices.Sorted(maps.Keys(own)), slices.Sorted(maps.Keys(other))) {
		t.Errorf("the static pod has the variables %v, and the chart's %v", own, other)
	}
	if own["CLIENTS"] != "certificates" || other["CLIENTS"] != "tokens" {
		t.Errorf("the static pod's clients have %q, and the chart's %q", own["CLIENTS"], other["CLIENTS"])
	}
	chart.Containers[0].Env = static.Containers[0].Env
	if !reflect.DeepEqual(static.Containers, chart.Containers) || !reflect.DeepEqual(static.SecurityContext, chart.SecurityContext) {
		t.Errorf("the static pod is %v\nand the chart's %v", static, chart)
	}
}

// The package forwarder runs the script of deploy/node-script.sh.
func TestTheChartWritesTheSameScriptAsNodeScript(t *testing.T) {
	t.Parallel()
	const image = "weir.test/it's:1"
	files := named[corev1.ConfigMap](t, render(t, namespace, withForwarder, "--set=forwarder.image="+image), "weir-forwarder").Data
	ca := filepath.Join(t.TempDir(), "ca.crt")
	if err := os.WriteFile(ca, []byte(files["weir-ca.crt"]), 0o600); err != nil {
		t.Fatal(err)
	}
	wanted := must(exec.Command(inCheckout(t, "deploy/node-script.sh"), "10.0.0.77:443", ca, image).Output())(t)
	if files["weir-node.sh"] != string(wanted) {
		t.Errorf("the chart writes\n%s\nand not\n%s", files["weir-node.sh"], wanted)
	}
}

func TestAMissingFrontProxySecretIsExplained(t *testing.T) {
	t.Parallel()
	const withSecret = "--set=clientCertificates.secretName=front-proxy"
	r := newRelease(t, "no-secret", "deploy/chart", routingOff)
	r.try(t, "kubectl --namespace no-secret create secret generic front-proxy --from-file client-ca.crt=", withSecret)
	r.provideSecret(t, "front-proxy")
	r.try(t, "with the keys client-ca.crt, tls.crt and tls.key", withSecret)
}

const kubeProxyConfig = `{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "kube-proxy", "namespace": "kube-system"},
	"data": {"kubeconfig.conf": "clusters: [{name: default, cluster: {server: 'https://api.weir.test:6443'}}]"}}`

func TestTheForwarderTakesItsValuesFromTheClusterAndKeepsItsClientsCAs(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "forwarded", cluster.ReleasedChart, routingOff)
	r.mustRun(t, kubeProxyConfig, "kubectl", "create", "--validate=false", "--filename=-")
	r.mustRun(t, "", "kubectl", "--namespace=kube-system", "create", "configmap", "kube-root-ca.crt", "--from-file="+filepath.Join(r.Dir, "pki/ca.crt"))
	m := r.install(t, r.namespace, reuse, forwarderOn)

	env := variables(forwarderPod(t, m).Spec)
	if env["WEIR"] != r.service(t, "weir").ClusterIP+":443" || env["APISERVER"] != "api.weir.test:6443" {
		t.Errorf("the forwarder has %v", env)
	}
	server := must(clientcmd.Load([]byte(named[corev1.ConfigMap](t, m, "weir-forwarder-kubeconfig").Data["kubeconfig"])))(t).Clusters["forwarder"]
	if server.Server != "https://"+env["LISTEN"] || !bytes.Equal(server.CertificateAuthorityData, slices.Concat(r.B.Direct().CA, r.announcedCAs(t))) {
		t.Errorf("the kubeconfig has %s with\n%s", server.Server, server.CertificateAuthorityData)
	}

	const unread = "has not read the CA"
	const switched = "--set=certificates.servingCAs={weir-serving-ca-2,weir-serving-ca}"
	r.replaceForwardersClient(t)
	// The chart cannot tell which CA signs a certificate that does not exist yet.
	r.try(t, unread, "--set=certificates.source=existing", "--set-file=kubeconfig.caBundle="+filepath.Join(r.Dir, "pki/ca.crt"))
	r.install(t, r.namespace, reuse, "--set=certificates.servingCAs={weir-serving-ca,weir-serving-ca-2}")
	r.try(t, unread, switched)
	r.replaceForwardersClient(t)
	r.try(t, "", switched)

	// A new installation takes the kept objects over, with a new CA.
	r.mustRun(t, "", "helm", "uninstall", "weir", "--namespace", r.namespace)
	r.try(t, unread, forwarderOn)
	r.try(t, "", forwarderOn, "--set=routing.allowLockoutInRevision=1")
}

// replaceForwardersClient returns once the apiserver's clock, which counts seconds, has passed the new pod's creation.
func (r release) replaceForwardersClient(t *testing.T) {
	t.Helper()
	const collection = "/api/v1/namespaces/kube-system/pods"
	pod := examplePod(t)
	pod.Name = "kube-proxy"
	pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: "kubeconfig"})
	if err := json.Unmarshal([]byte(`{"projected": {"sources": [{"configMap": {"name": "weir-forwarder-kubeconfig"}}]}}`), &pod.Spec.Volumes[1]); err != nil {
		t.Fatal(err)
	}
	r.mustRun(t, "", "kubectl", "--namespace=kube-system", "delete", "pod", pod.Name, "--ignore-not-found")
	r.write(t, http.MethodPost, collection, pod)
	var created metav1.PartialObjectMetadata
	pods.Get(t, r.Cluster, fmt.Sprint(collection, "/", pod.Name), &created)
	wait.Sleep(t.Context(), time.Until(created.CreationTimestamp.Add(time.Second)))
}

func TestTheForwarderPreloadsWhatKubeProxyReads(t *testing.T) {
	t.Parallel()
	const always = "nodes:protobuf,services:protobuf,endpointslices.discovery.k8s.io:protobuf"
	for versions, wanted := range map[string]string{"v1": always, "networking.k8s.io/v1/ServiceCIDR": always + ",servicecidrs.networking.k8s.io:protobuf"} {
		m := render(t, namespace, withForwarder, "--set=mirror={pods},preload={nodes:protobuf}", "--api-versions", versions)
		if got := flag(m.workloads(t)[0].container().Args, "preload"); got != wanted {
			t.Errorf("with %s, weir preloads %s", versions, got)
		}
		if granted := fmt.Sprint(named[rbacv1.ClusterRole](t, m, "weir-mirrored").Rules); !strings.Contains(granted, "endpointslices") {
			t.Errorf("weir may read %s", granted)
		}
	}
}
