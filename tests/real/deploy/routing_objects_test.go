// Static checks of the objects for routing, where running them would need kube-proxy.

package deploy

import (
	"crypto/tls"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
)

// apiserverName is the name that a routed pod calls.
const apiserverName = "kubernetes.default.svc"

// checkRouting checks the way from the apiserver to the webhook, and from a routed pod to weir.
func checkRouting(t *testing.T, m manifests) {
	t.Helper()
	server := m.server(t).Spec
	container, serving := server.Template.Spec.Containers[0], named[corev1.Secret](t, m, "weir-serving-tls").Data
	assertLeadsTo := func(name string, number int32, listener string) {
		t.Helper()
		service := named[corev1.Service](t, m, name).Spec
		leads := slices.ContainsFunc(service.Ports, func(port corev1.ServicePort) bool {
			target := fmt.Sprint(":", resolvePort(container, port.TargetPort.String()))
			return port.Port == number && target == strings.TrimPrefix(flag(container.Args, listener), "0.0.0.0")
		})
		if !leads || !maps.Equal(service.Selector, server.Selector.MatchLabels) {
			t.Errorf("port %d of %s does not lead to --%s: %v", number, name, listener, service)
		}
	}
	assertLeadsTo("weir", 443, "listen")
	assertLeadsTo("weir-preferred", 443, "listen")
	for _, webhook := range all[admissionv1.MutatingWebhookConfiguration](m)[0].Webhooks {
		service := webhook.ClientConfig.Service
		assertLeadsTo(service.Name, *service.Port, "route-listen")
		if err := verify(serving, webhook.ClientConfig.CABundle, service.Name+"."+service.Namespace+".svc"); err != nil {
			t.Errorf("%s: %v", webhook.Name, err)
		}
		if *webhook.TimeoutSeconds != 2 || *webhook.ReinvocationPolicy != admissionv1.IfNeededReinvocationPolicy {
			t.Errorf("%s has the settings %v", webhook.Name, webhook)
		}
	}
	for _, name := range []string{apiserverName, apiserverName + ".cluster.local"} {
		if err := verify(serving, serving["ca.crt"], name); err != nil {
			t.Error(err)
		}
	}
	if leaf := must(tls.X509KeyPair(serving["tls.crt"], serving["tls.key"]))(t).Leaf; len(leaf.AuthorityKeyId) == 0 {
		t.Error("the serving certificate does not identify its CA's key, so Python 3.13 rejects it")
	}
}

func TestTheFallbackStaysWithoutTheWebhook(t *testing.T) {
	m := render(t, namespace, "--set=routing.webhook=false")
	named[corev1.Service](t, m, "weir-preferred")
	args := m.workloads(t)[0].container().Args
	if flag(args, "route-service") != "weir/weir" || flag(args, "route-listen") != "" || len(all[admissionv1.MutatingWebhookConfiguration](m)) > 0 {
		t.Errorf("the webhook is left, or the fallback is gone:\n%s", m.text)
	}
}

func TestNoPodIsRoutedWithACAThatEachRenderReplaces(t *testing.T) {
	m := render(t, namespace, "--set=certificates.renderOnce=false")
	if flag(m.workloads(t)[0].container().Args, "route-service") != "" || len(all[admissionv1.MutatingWebhookConfiguration](m)) > 0 {
		t.Errorf("routing is on:\n%s", m.text)
	}
}

func TestServicesFitTheValuesAndTheRelease(t *testing.T) {
	const external = "--set=service.type=LoadBalancer,service.port=8443"
	if ports := named[corev1.Service](t, render(t, namespace, external), "weir").Spec.Ports; len(ports) != 1 {
		t.Errorf("without being asked, the load balancer has the ports %v", ports)
	}
	for version, preference := range map[string]string{"1.33.9": "PreferClose", "1.34.0-vendor.1": "PreferSameZone"} {
		m := render(t, namespace, "--kube-version", version, external, "--set=routing.enabled=true,service.containerPort=443")
		checkRouting(t, m)
		for _, service := range all[corev1.Service](m) {
			spec := service.Spec
			if service.Name != "weir" && spec.Type != "" {
				t.Errorf("%s has the type %s", service.Name, spec.Type)
			}
			if got := spec.TrafficDistribution; spec.Ports[0].Name == "https" && (got == nil || *got != preference) {
				t.Errorf("on %s, %s does not have %s", version, service.Name, preference)
			}
		}
		if sysctls := m.server(t).Spec.Template.Spec.SecurityContext.Sysctls; len(sysctls) != 1 || sysctls[0].Value != "443" {
			t.Errorf("weir cannot bind port 443 with %v", sysctls)
		}
	}
}
