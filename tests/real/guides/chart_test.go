// The guides that run weir in the cluster: from the chart to a pod that a mirror serves, and back.

package guides

import (
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/pods"
)

func TestTheGuidesInTheCluster(t *testing.T) {
	r := newReader(t, chartPages)
	r.export("REGISTRY", "weir.test")
	r.export("KUBECTL_IMAGE", "weir.test/kubectl")
	t.Cleanup(func() { r.sh("helm uninstall weir --namespace weir --ignore-not-found") })

	r.export("ARCH", "arm64")
	r.run(install, "helm install")
	selector := r.sh("kubectl --namespace weir get deployment/weir --output 'jsonpath={.spec.template.spec.nodeSelector}'")
	assertContains(t, selector, `{"kubernetes.io/arch":"arm64","kubernetes.io/os":"linux"}`)
	r.awaitAllowed("weir:weir", "watch pods --all-namespaces", "get /flagz", "watch roles --all-namespaces", "watch apiservices")
	// This cluster lacks what routing needs, so weir becomes ready only after 30 s.
	weir := startWeir(t)
	if image := weir.Container.Image; image != "weir.test/weir:local" {
		t.Errorf("weir's image is %s", image)
	}
	assertDoctorPasses(t, weir)

	r.run(pointingPods, "create deployment reader")
	r.sh("kubectl --namespace shop run witness --image weir.test/witness")
	followLabeling(t, r)
	weir = followPointingAPod(t, r, weir)
	followPointingBack(t, r, weir)
	followRunbook(t, r)
	followUpgrades(t, r)
}

func followRunbook(t *testing.T, r *reader) {
	const replicas = "kubectl --namespace weir get deployment/weir --output 'jsonpath=replicas={.spec.replicas}'"
	r.run(runbook, "--replicas 0")
	assertContains(t, r.sh(replicas), "replicas=0")
	r.run(runbook, "helm upgrade")
	assertContains(t, r.sh(replicas), "replicas=2")
}

// followLabeling creates no pod, since the apiserver cannot reach the webhook's Service. The package deploy does.
func followLabeling(t *testing.T, r *reader) {
	const routed = "kubectl get namespaces --selector weir.dev/route=preferred"
	r.run(pointingPods, "weir.dev/route=")
	assertContains(t, r.sh(routed), "shop")
	// kubectl refuses a second restart within the same second.
	r.sh(`kubectl --namespace shop patch deployment/reader --patch '{"spec":{"template":{"metadata":{"annotations":null}}}}'`)
	r.run(directClients, "weir.dev/route-")
	assertContains(t, r.sh(routed), "No resources found")
}

// followPointingAPod returns weir's pod at the end, which has the certificate from the cluster's CA.
func followPointingAPod(t *testing.T, r *reader, weir *pods.Pod) *pods.Pod {
	// The pod of weir stays as it is, so the upgrade must have kept its CA.
	r.run(pointingPods, "kubeconfig.namespaces")
	r.run(pointingPods, "patch deployment/reader")
	withConfigMap := template(t, "shop", "reader")
	assertServedByMirror(t, withConfigMap, weir)
	assertContains(t, r.run(directClients, "custom-columns"), "reader", "weir-kubeconfig")

	r.run(pointingPods, "set env")
	withVariables := template(t, "shop", "reader")
	awaitOutput(t, startClient(t, withVariables, weir).Process, "certificate signed by unknown authority")

	r.export("WEIR_HOST", "weir.weir.svc")
	r.run(authentication, "openssl")
	r.run(pointingPods, "certificates.servingSecret")
	weir.Process.Kill()
	weir = startWeir(t)
	assertServedByMirror(t, withVariables, weir)
	assertServedByMirror(t, withConfigMap, weir)
	assertContains(t, r.run(directClients, "custom-columns"), "reader", "weir.weir.svc")
	return weir
}

func followPointingBack(t *testing.T, r *reader, weir *pods.Pod) {
	weir.Process.Kill()
	r.run(directClients, "set env")
	began := time.Now()
	client := startClient(t, template(t, "shop", "reader"), weir)
	awaitOutput(t, client.Process, witnessEvent)
	if out := readFile(t, client.Process.Log); strings.Contains(out, "Weir-Answered-By") {
		t.Errorf("weir answered:\n%s", out)
	}
	// This also shows that assertFromMirror would see a read that reached the apiserver.
	reads := kubectlReads(t, "pods", began)
	if !slices.ContainsFunc(reads, func(read audit.Entry) bool { return read.User.Username == "system:serviceaccount:shop:reader" }) {
		t.Errorf("the apiserver did not serve the pod: %v", reads)
	}
}

// followUpgrades does not start the sharded topology, which the package deploy does.
func followUpgrades(t *testing.T, r *reader) {
	const installed = "kubectl get clusterroles,configmaps,deployments,services,statefulsets --all-namespaces --selector app.kubernetes.io/name=weir"
	r.run(install, "mirror=")
	assertContains(t, strings.Join(template(t, "weir", "weir").Spec.Containers[0].Args, " "), "--mirror=pods,endpointslices")

	r.run(install, "topology=sharded")
	assertContains(t, r.sh(installed), "deployment.apps/weir-proxy ", "statefulset.apps/weir-shard-0 ", "configmap/weir-kubeconfig ")

	r.run(upgrades, "--reset-then-reuse-values")
	if image := template(t, "weir", "weir-proxy").Spec.Containers[0].Image; image != "weir.test/weir:local-2" {
		t.Errorf("after the upgrade, the image is %s", image)
	}

	r.run(install, "helm uninstall")
	assertContains(t, r.sh(installed), "service/weir-preferred ")
	r.run(install, "delete service")
	assertContains(t, r.sh(installed), "No resources found")
}

// witnessEvent is the watch event of the only pod in the client's namespace.
const witnessEvent = `"type":"ADDED".*"name":"witness"`

// assertServedByMirror starts the guide's example workload, and checks its log as the guide does.
func assertServedByMirror(t *testing.T, workload corev1.PodTemplateSpec, weir *pods.Pod) {
	t.Helper()
	assertFromMirror(t, weir.Process, "pods", func() string {
		client := startClient(t, workload, weir)
		defer client.Process.Kill()
		awaitOutput(t, client.Process, witnessEvent)
		return readFile(t, client.Process.Log)
	})
}

// assertDoctorPasses stands in for the guide's `kubectl exec`. This weir has no Pod object, so the doctor gets its address.
func assertDoctorPasses(t *testing.T, weir *pods.Pod) {
	t.Helper()
	workload := template(t, "weir", "weir")
	workload.Spec.Containers[0].Args = []string{"doctor", "--in-cluster"}
	exec := pods.New(t, plane, "weir", "doctor", workload)
	exec.Args = append(exec.Args, "--admin="+weir.Address("admin"))
	exec.Start(t)
	awaitOutput(t, exec.Process, `No check failed\.`)
}

// template returns the pod template of a Deployment as it is now.
func template(t *testing.T, namespace, name string) corev1.PodTemplateSpec {
	t.Helper()
	var deployment appsv1.Deployment
	pods.Get(t, plane, "/apis/apps/v1/namespaces/"+namespace+"/deployments/"+name, &deployment)
	return deployment.Spec.Template
}

func startWeir(t *testing.T) *pods.Pod {
	t.Helper()
	weir := pods.New(t, plane, "weir", "weir", template(t, "weir", "weir"))
	weir.Start(t)
	weir.AwaitReady(t)
	return weir
}

// startClient starts a pod in the namespace shop, for which weir's Service leads to the given pod.
func startClient(t *testing.T, workload corev1.PodTemplateSpec, weir *pods.Pod) *pods.Pod {
	t.Helper()
	client := pods.New(t, plane, "shop", "reader", workload)
	client.Env = append(client.Env, "HTTPS_PROXY="+pods.ServiceProxy(t, plane, weir))
	client.Start(t)
	return client
}
