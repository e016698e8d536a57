// Upgrades of a release whose routed pods hold its addresses, port, names and CAs.

package deploy

import (
	"encoding/json"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/pods"
)

const (
	reuse      = "--reuse-values"
	routingOff = "--set=routing.enabled=false"

	untrustedCA = "does not trust the CA"
	unknownCA   = "is not known yet"
)

// release is the chart in one namespace.
type release struct {
	*plane
	namespace string
}

func newRelease(t *testing.T, namespace, chart string, args ...string) release {
	t.Helper()
	p := must(started())(t)
	install := []string{"install", "weir", inCheckout(t, chart), "--namespace", namespace, "--create-namespace", "--disable-openapi-validation"}
	p.mustRun(t, "", "helm", append(install, args...)...)
	return release{p, namespace}
}

func (r release) path(resource string) string {
	return "/api/v1/namespaces/" + r.namespace + "/" + resource
}

func (r release) service(t *testing.T, name string) corev1.ServiceSpec {
	t.Helper()
	var service corev1.Service
	pods.Get(t, r.Cluster, r.path("services/"+name), &service)
	return service.Spec
}

func (r release) write(t *testing.T, method, path string, object any) {
	t.Helper()
	must(adminAt(t, r.B.Direct()).Write(t.Context(), method, path, must(json.Marshal(object))(t)))(t)
}

func (r release) patch(t *testing.T, path, contentType, body string) {
	t.Helper()
	request := client.Request{Method: http.MethodPatch, Path: path, Header: http.Header{"Content-Type": {contentType}}, Body: []byte(body)}
	if response := adminAt(t, r.B.Direct()).Must(t, request); response.Status != http.StatusOK {
		t.Fatalf("%s: %s", path, response.Body)
	}
}

// routePod creates a pod in another namespace, with the alias and the bundle that the webhook would give it, and returns its path.
func (r release) routePod(t *testing.T, service string, bundle []byte) string {
	t.Helper()
	const collection = "/api/v1/namespaces/default/pods"
	pod := examplePod(t)
	pod.Name, pod.Annotations = r.namespace+"-"+service, map[string]string{"weir.dev/ca-bundle": string(bundle)}
	pod.Spec.HostAliases = []corev1.HostAlias{{IP: r.service(t, service).ClusterIP, Hostnames: []string{apiserverName, apiserverName + ".cluster.local"}}}
	r.write(t, http.MethodPost, collection, pod)
	return collection + "/" + pod.Name
}

func (r release) announcedCAs(t *testing.T) []byte {
	t.Helper()
	return r.secrets(t, r.namespace)["weir-serving-tls"]["ca.crt"]
}

// provideSecret creates a serving Secret with a CA of its own, and returns that CA.
func (r release) provideSecret(t *testing.T, name string, args ...string) []byte {
	t.Helper()
	secret := named[corev1.Secret](t, render(t, r.namespace, args...), "weir-serving-tls")
	secret.Name = name
	r.write(t, http.MethodPost, r.path("secrets"), secret)
	return secret.Data["ca.crt"]
}

// try dry-runs an upgrade, which must be refused for the reason, or accepted if that is empty. It returns Helm's output.
func (r release) try(t *testing.T, reason string, args ...string) string {
	t.Helper()
	upgrade := []string{"upgrade", "--install", "weir", chartDir, "--namespace", r.namespace, reuse, "--dry-run=server", "--disable-openapi-validation"}
	out, err := r.run("", "helm", append(upgrade, args...)...)
	if (err == nil) != (reason == "") || !strings.Contains(out, reason) {
		t.Errorf("%q: want the refusal %q: %v\n%.600s", args, reason, err, out)
	}
	return out
}

func TestUpgradesKeepTheWayToWeir(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "kept", cluster.ReleasedChart)
	r.routePod(t, "weir", r.announcedCAs(t))
	before := map[string]corev1.ServiceSpec{"weir": r.service(t, "weir"), "weir-preferred": r.service(t, "weir-preferred")}

	m := r.install(t, r.namespace, reuse, routingOff, sharded, "--set=service.port=6443,shard.count=1")
	for name, old := range before {
		now := r.service(t, name)
		hasPort := slices.ContainsFunc(now.Ports, func(port corev1.ServicePort) bool { return port.Port == 443 })
		if now.ClusterIP != old.ClusterIP || !hasPort || now.Selector["app.kubernetes.io/component"] != "proxy" {
			t.Errorf("%s was %v\nand is %v", name, old, now)
		}
	}
	withoutWebhook := render(t, r.namespace, sharded, "--set=routing.webhook=false,shard.count=1")
	if len(m.objects) != len(withoutWebhook.objects) || flag(m.server(t).Spec.Template.Spec.Containers[0].Args, "route-service") == "" {
		t.Errorf("more or less than the webhook is gone:\n%s", m.text)
	}
	notes := r.mustRun(t, "", "helm", "get", "notes", "weir", "--namespace", r.namespace)
	if !strings.Contains(notes, "delete service weir-preferred") {
		t.Errorf("the notes are:\n%s", notes)
	}

	r.write(t, http.MethodDelete, r.path("services/weir-preferred"), struct{}{})
	if out := r.try(t, ""); strings.Contains(out, "weir-preferred") {
		t.Errorf("routing outlasts its Service:\n%s", out)
	}
}

func TestTheFallbackOutlastsARollbackAndAnUninstall(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "outlasted", chartDir, routingOff)
	r.install(t, r.namespace, "--set=routing.enabled=true")
	address := r.service(t, "weir-preferred").ClusterIP
	pod := r.routePod(t, "weir-preferred", r.announcedCAs(t))
	r.mustRun(t, "", "helm", "rollback", "weir", "--namespace", r.namespace)
	r.mustRun(t, "", "helm", "uninstall", "weir", "--namespace", r.namespace)

	// A new installation takes the Service over, with a new CA.
	r.try(t, untrustedCA)
	r.patch(t, pod+"/status", "application/merge-patch+json", `{"status": {"phase": "Succeeded"}}`)
	r.install(t, r.namespace)
	if now := r.service(t, "weir-preferred").ClusterIP; now != address {
		t.Errorf("the Service has moved from %s to %s", address, now)
	}
}

func TestALockoutNeedsConfirmation(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "guarded", cluster.ReleasedChart)
	r.defineCustomResources(t)
	r.provideSecret(t, "foreign")
	trusted := slices.Concat(r.provideSecret(t, "trusted"), r.provideSecret(t, "misnamed", "--set=routing.clusterDomain=other.test"))
	r.routePod(t, "weir", append(trusted, r.announcedCAs(t)...))
	r.install(t, r.namespace, reuse, "--set=certificates.servingCAs={weir-serving-ca,weir-serving-ca-2}")

	const oneCA = "certificates.servingCAs={weir-serving-ca},"
	const oldName = apiserverName + ".cluster.local"
	for set, reason := range map[string]string{
		"certificates.servingCAs={weir-serving-ca-2,weir-serving-ca}":                   untrustedCA,
		oneCA + "certificates.servingSecret=trusted":                                    "",
		oneCA + "certificates.servingSecret=misnamed":                                   "calls the name " + oldName,
		oneCA + "certificates.source=existing":                                          unknownCA,
		oneCA + "certificates.source=certManager":                                       unknownCA,
		"routing.clusterDomain=other.test":                                              "calls the name " + oldName,
		"routing.clusterDomain=other.test,certificates.extraDNSNames={" + oldName + "}": "",
		"service.type=NodePort,service.port=6443":                                       "calls port 443",
	} {
		r.try(t, reason, "--set", set)
	}

	const foreign = "--set=" + oneCA + "certificates.servingSecret=foreign,routing.enabled=true"
	confirmation := regexp.MustCompile(`routing.allowLockoutInRevision=\d+`).FindString(r.try(t, untrustedCA, foreign))
	r.install(t, r.namespace, reuse, foreign, "--set", confirmation)
	// The pod does not hold up other changes, and the confirmation does not cover the next one.
	r.try(t, "", "--set=image.tag=next")
	r.try(t, untrustedCA, "--set=certificates.servingSecret=")
}

func TestALockoutByCertManagerIsRefused(t *testing.T) {
	t.Parallel()
	must(started())(t).defineCustomResources(t)
	r := newRelease(t, "issued", chartDir, certManager, "--set=certificates.nameConstraints=true")
	present := r.provideSecret(t, "weir-serving-tls")
	both := slices.Concat(present, r.B.Direct().CA)
	r.routePod(t, "weir-preferred", both)

	const issuer = "--set=certificates.issuerRef.name=ours,certificates.nameConstraints=false,routing.enabled=true"
	r.try(t, "", routingOff)
	r.try(t, unknownCA, "--set=certificates.extraIPs={192.0.2.7}")
	r.try(t, unknownCA, issuer, "--set-literal=kubeconfig.caBundle="+string(present))
	r.try(t, "", issuer, "--set-literal=kubeconfig.caBundle="+string(both))
}

func TestAnUpgradeKeepsAPlatformsExclusions(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "edited", cluster.ReleasedChart)
	const path = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/weir-edited"
	const selector = `"namespaceSelector": {"matchExpressions": [{"key": "control-plane", "operator": "DoesNotExist"}]}`
	r.patch(t, path+"?fieldManager=platform", "application/strategic-merge-patch+json",
		`{"webhooks": [{"name": "pod.route.weir.dev", `+selector+`}, {"name": "required.route.weir.dev", `+selector+`}]}`)
	r.install(t, r.namespace)

	var configuration admissionv1.MutatingWebhookConfiguration
	pods.Get(t, r.Cluster, path, &configuration)
	for _, webhook := range configuration.Webhooks {
		if wasEdited := webhook.Name != "preferred.route.weir.dev"; wasEdited != (len(webhook.NamespaceSelector.MatchExpressions) == 1) {
			t.Errorf("%s selects %v", webhook.Name, webhook.NamespaceSelector)
		}
	}
	if configuration.Annotations["admissions.enforcer/disabled"] != "true" {
		t.Errorf("AKS would edit the webhooks: %v", configuration.Annotations)
	}
}
