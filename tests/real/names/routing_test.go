// Tests what `weir doctor` says about routed pods. No webhook runs, so the pods are written as it would leave them.

package names

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/cluster"
)

func TestDoctorSaysWhichPodsAreRouted(t *testing.T) {
	t.Parallel()
	create := func(path, format string, args ...any) {
		t.Helper()
		post(t, path, json.RawMessage(fmt.Sprintf(format, args...)))
	}
	read := func(name string) string {
		pem, err := os.ReadFile(pki(name))
		if err != nil {
			t.Fatal(err)
		}
		return string(pem)
	}
	address := func(path string) string {
		var service corev1.Service
		if err := json.Unmarshal(admin.Get(t, path).Body, &service); err != nil {
			t.Fatal(err)
		}
		return service.Spec.ClusterIP
	}
	clusterCA, weirCA := read("ca.crt"), read("other-ca.crt")
	config := kubeconfig(t, cluster.AdminToken)
	diagnose := func() diagnosis { return doctor(t, config, "--mirror", "po") }

	const own, shop = "/api/v1/namespaces/gate", "/api/v1/namespaces/shop"
	create("/api/v1/namespaces", `{"metadata": {"name": "gate"}}`)
	create("/api/v1/namespaces", `{"metadata": {"name": "shop", "labels": {"weir.dev/route": "required"}}}`)
	diagnose().expect(t, "warning", "one install of weir", "is set on shop")

	// Without rules, the apiserver never calls the webhook.
	create("/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations", `{
		"metadata": {"name": "weir", "labels": {"app.kubernetes.io/name": "weir"}},
		"webhooks": [{"name": "pod.route.weir.dev", "admissionReviewVersions": ["v1"], "sideEffects": "None",
			"clientConfig": {"service": {"namespace": "gate", "name": "weir-webhook"}, "caBundle": %q}}]}`,
		base64.StdEncoding.EncodeToString([]byte(weirCA)))
	const service = `{"metadata": {"name": %q}, "spec": {"selector": {"app.kubernetes.io/name": "weir"},
		"ports": [{"name": "https", "port": 443, "targetPort": "https"}]}}`
	create(own+"/services", service, "weir")
	create(own+"/services", service, "weir-preferred")
	create(own+"/configmaps", `{"metadata": {"name": "kube-root-ca.crt"}, "data": {"ca.crt": %q}}`, clusterCA)
	create(own+"/pods", `{"metadata": {"name": "weir-0", "labels": {"app.kubernetes.io/name": "weir"}},
		"spec": {"containers": [{"name": "weir", "image": "weir", "ports": [{"name": "https", "containerPort": 6443}]}]}}`)
	ready := []byte(`{"status": {"conditions": [{"type": "Ready", "status": "True"}]}}`)
	if _, err := admin.Write(t.Context(), http.MethodPatch, own+"/pods/weir-0/status", ready); err != nil {
		t.Fatal(err)
	}
	// default/kubernetes has no endpoints here, so the doctor dials no address.
	const slice = `{"metadata": {"name": %q, "labels": {"kubernetes.io/service-name": %q}}, "addressType": "IPv4",
		"ports": [{"name": "https", "port": 6443}], "endpoints": [{"addresses": [%q], "conditions": %s}]}`
	create("/apis/discovery.k8s.io/v1/namespaces/gate/endpointslices", slice,
		"weir-preferred-apiserver", "weir-preferred", "192.0.2.1", `{"ready": false, "serving": true, "terminating": true}`)

	routed := func(path, name, labels, ip, bundle string) {
		create(path+"/pods", `{"metadata": {"name": %q, "labels": {%s}, "annotations": {"weir.dev/routed": "required", "weir.dev/ca-bundle": %q}},
			"spec": {"containers": [{"name": "c", "image": "c"}], "hostAliases": [{"ip": %q, "hostnames": ["kubernetes.default.svc"]}]}}`,
			name, labels, bundle, ip)
	}
	weirIP := address(own + "/services/weir")
	routed(shop, "current", `"weir.dev/route": "required"`, weirIP, clusterCA+weirCA)
	routed(shop, "moved", "", "192.0.2.9", clusterCA+weirCA)
	routed(shop, "rotated", "", weirIP, clusterCA)
	routed(shop, "walled", `"app": "walled"`, weirIP, clusterCA+weirCA)
	create("/api/v1/namespaces", `{"metadata": {"name": "mixed"}}`)
	routed("/api/v1/namespaces/mixed", "alone", `"weir.dev/route": "required"`, weirIP, clusterCA+weirCA)
	create("/apis/networking.k8s.io/v1/namespaces/shop/networkpolicies", `{"metadata": {"name": "only-443"},
		"spec": {"podSelector": {"matchLabels": {"app": "walled"}}, "egress": [{"ports": [{"port": 443}]}]}}`)
	create("/apis/networking.k8s.io/v1/namespaces/mixed/networkpolicies", `{"metadata": {"name": "to-weir"},
		"spec": {"egress": [{"to": [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "gate"}}}], "ports": [{"port": 6443}]}]}}`)

	found := diagnose()
	found.expect(t, "success", "one install of weir", "gate/weir")
	found.expect(t, "success", "a pod of weir is ready", "weir-0")
	found.expect(t, "success", "Pod shop/current is routed", "1 routed as required")
	found.expect(t, "success", "Pod mixed/alone is routed", "1 routed as required")
	found.expect(t, "warning", "weir-preferred-apiserver holds", "falls back to 192.0.2.1:6443, and default/kubernetes has no address")
	found.expect(t, "warning", "Pod shop/moved is routed", "outdated address")
	found.expect(t, "warning", "Pod shop/rotated is routed", "outdated CA")
	found.expect(t, "warning", "Pod shop/walled may connect", "only-443 allows it allow TCP port 6443")
	if complaints := slices.DeleteFunc(found, func(c check) bool { return c.Result == "success" }); len(complaints) != 4 {
		t.Errorf("%+v", complaints)
	}
	doctor(t, kubeconfig(t, cluster.BobToken), "--mirror", "po").expect(t, "success", "routing is not checked", "403")
	doctor(t, kubeconfig(t, cluster.BobToken)).expect(t, "warning", "routed pods can be checked", "administrator's kubeconfig")
}

func TestDoctorNamesPodsThatHaveNotComeBack(t *testing.T) {
	r := newRelease(t, "comeback")
	server := startWeir(t, false, cluster.AdminToken, "cm")
	r.addWeir(t, "serve", adminAddress(t, server.reader))
	const ofWeir = `"app.kubernetes.io/name": "weir"`
	createUntilEnd(t, r.path("services"), "weir-preferred", ofWeir, `"spec": {"selector": {%s}, "ports": [{"port": 443}]}`, ofWeir)
	var service corev1.Service
	if err := json.Unmarshal(admin.Get(t, r.path("services/weir-preferred")).Body, &service); err != nil {
		t.Fatal(err)
	}
	spec := fmt.Sprintf(`"containers": [{"name": "weir", "image": "c"}], "hostAliases": [{"ip": %q, "hostnames": ["kubernetes.default.svc"]}]`, service.Spec.ClusterIP)
	r.addPod(t, "old", `"weir.dev/route": "preferred"`, spec, "127.0.0.1", time.Hour)
	r.addPod(t, "new", `"weir.dev/route": "preferred"`, spec, "192.0.2.1", 0)
	config := kubeconfig(t, cluster.AdminToken)
	diagnose := func() diagnosis { return doctor(t, config, "--mirror", "po", "--upstream-authorizers", "none") }

	diagnose().expect(t, "warning", "Pod comeback/old has come back", "no watch or recent request")
	watch := server.MustWatch(t, r.path("configmaps?watch=1"))
	defer watch.Close()
	diagnose().expect(t, "success", "preferred pods have come back", "")
	server.reader.Kill()
	diagnose().expect(t, "warning", "preferred pods have come back", "connection refused")
}
