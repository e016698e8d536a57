// Tests of the chart's certificates, and of the kubeconfig that trusts them.

package deploy

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/tools/clientcmd"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/pods"
)

// secrets returns the data of the chart's Secrets in the cluster, by name.
func (p *plane) secrets(t *testing.T, namespace string) map[string]map[string][]byte {
	t.Helper()
	var list corev1.SecretList
	pods.Get(t, p.Cluster, "/api/v1/namespaces/"+namespace+"/secrets?labelSelector=app.kubernetes.io/name%3Dweir", &list)
	found := map[string]map[string][]byte{}
	for _, secret := range list.Items {
		found[secret.Name] = secret.Data
	}
	return found
}

// verify checks that a Secret has a certificate for the name with its key, and that the CA signed it.
func verify(secret map[string][]byte, ca []byte, name string) error {
	pair, err := tls.X509KeyPair(secret["tls.crt"], secret["tls.key"])
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: name})
	return err
}

// kubeconfigOf returns the server of the kubeconfig ConfigMap, and the CA in the key that it names.
func kubeconfigOf(t *testing.T, m manifests) (string, []byte) {
	t.Helper()
	data := named[corev1.ConfigMap](t, m, "weir-kubeconfig").Data
	config := must(clientcmd.Load([]byte(data["kubeconfig"])))(t)
	server := config.Clusters[config.Contexts[config.CurrentContext].Cluster]
	if server.CertificateAuthority == "" {
		return server.Server, server.CertificateAuthorityData
	}
	return server.Server, []byte(data[server.CertificateAuthority])
}

func TestSelfSignedCertificatesSurviveUpgrades(t *testing.T) {
	t.Parallel()
	const namespace = "upgraded"
	p := must(started())(t)
	p.mustRun(t, "", "helm", "install", "weir", inCheckout(t, cluster.ReleasedChart), "--namespace", namespace, "--create-namespace", sharded, "--set=shard.count=1")
	before := p.secrets(t, namespace)
	ca, peerCA := before["weir-serving-ca"]["tls.crt"], before["weir-proxy-tls"]["ca.crt"]
	if verify(before["weir-serving-tls"], peerCA, "weir") == nil {
		t.Error("the peer CA signed the serving certificate")
	}
	upgrade := func(set string, issued ...string) {
		t.Helper()
		m := p.install(t, namespace, "--reuse-values", "--set", set)
		_, trusted := kubeconfigOf(t, m)
		after := p.secrets(t, namespace)
		var changed []string
		for _, name := range slices.Sorted(maps.Keys(after)) {
			if !maps.EqualFunc(before[name], after[name], bytes.Equal) {
				changed = append(changed, name)
			}
		}
		if !slices.Equal(changed, issued) || !bytes.Equal(trusted, ca) {
			t.Errorf("%s changed %v, not %v. The kubeconfig kept its CA: %v", set, changed, issued, bytes.Equal(trusted, ca))
		}
		checkRouting(t, m)
		before = after
	}
	upgrade("image.tag=20261227")
	upgrade("image.tag=next")
	p.mustRun(t, "", "kubectl", "--namespace", namespace, "delete", "secret", "weir-proxy-tls")
	upgrade("certificates.extraDNSNames={weir.cluster.test},certificates.extraIPs={192.0.2.7},shard.count=2",
		"weir-proxy-tls", "weir-serving-tls", "weir-shard-0-tls", "weir-shard-1-tls")
	for _, c := range []struct {
		secret, name string
		ca           []byte
	}{
		{"weir-serving-tls", "weir.upgraded.svc", ca}, {"weir-serving-tls", "weir.cluster.test", ca}, {"weir-serving-tls", "192.0.2.7", ca},
		{"weir-proxy-tls", "proxy.weir.internal", peerCA}, {"weir-shard-0-tls", "0-of-2.shard.weir.internal", peerCA},
	} {
		if err := verify(before[c.secret], c.ca, c.name); err != nil {
			t.Errorf("%s for %s: %v", c.secret, c.name, err)
		}
	}
}

func TestANewCAIsAnnouncedBeforeItSigns(t *testing.T) {
	t.Parallel()
	const namespace, first, second = "rotated", "weir-serving-ca", "weir-serving-ca-2"
	set := func(names ...string) string {
		return "--set=certificates.servingCAs={" + strings.Join(names, ",") + "}"
	}
	p := must(started())(t)
	cas := map[string][]byte{first: named[corev1.Secret](t, p.install(t, namespace), first).Data["tls.crt"]}
	assertRefused := func(argument string) {
		t.Helper()
		out, err := p.run("", "helm", "upgrade", "weir", chartDir, "--namespace", namespace, argument)
		if err == nil || !strings.Contains(out, "would sign before any client trusts it") {
			t.Errorf("%s: %v\n%s", argument, err, out)
		}
	}
	assertRefused(set(second, first))
	for _, names := range [][]string{{first, second}, {second, first}, {second}} {
		m := p.install(t, namespace, set(names...))
		if cas[second] == nil {
			cas[second] = named[corev1.Secret](t, m, second).Data["tls.crt"]
		}
		var bundle []byte
		for _, name := range names {
			bundle = append(bundle, cas[name]...)
		}
		serving := named[corev1.Secret](t, m, "weir-serving-tls").Data
		if _, trusted := kubeconfigOf(t, m); !bytes.Equal(trusted, bundle) || !bytes.Equal(serving["ca.crt"], bundle) {
			t.Errorf("%v: the kubeconfig has\n%s\nand the Secret\n%s", names, trusted, serving["ca.crt"])
		}
		if err := verify(serving, cas[names[0]], apiserverName); err != nil {
			t.Errorf("%v: %v", names, err)
		}
		checkRouting(t, m)
	}
	assertRefused("--reset-values")
}

func TestKubeconfigTrustsAServingSecretOfTheUser(t *testing.T) {
	const namespace = "provided"
	p := must(started())(t)
	pki, own := filepath.Join(p.Dir, "pki"), "--set=certificates.servingSecret=own,service.port=6443"
	p.mustRun(t, "", "kubectl", "create", "namespace", namespace)
	p.mustRun(t, "", "kubectl", "--namespace", namespace, "create", "secret", "generic", "own",
		"--from-file=ca.crt="+pki+"/ca.crt", "--from-file=tls.crt="+pki+"/server.crt", "--from-file=tls.key="+pki+"/server.key")
	for source, m := range map[string]manifests{
		"the Secret": p.install(t, namespace, own),
		"caBundle":   render(t, namespace, own, "--set-file=kubeconfig.caBundle="+pki+"/ca.crt", "--set=kubeconfig.embedCA=true"),
	} {
		if server, ca := kubeconfigOf(t, m); server != "https://weir.provided.svc:6443" || !bytes.Equal(ca, p.B.Direct().CA) {
			t.Errorf("from %s: the server %s with the CA\n%s", source, server, ca)
		}
		if got := m.server(t).Spec.Template.Spec.Volumes[0].Secret.SecretName; got != "own" || len(all[corev1.Secret](m)) > 0 {
			t.Errorf("weir mounts %s, and the chart has %d Secrets", got, len(all[corev1.Secret](m)))
		}
		if len(all[admissionv1.MutatingWebhookConfiguration](m)) > 0 {
			t.Error("routing is on without being asked for")
		}
	}

	// The certificate has one of the names that routing needs.
	const routed = "--set=routing.enabled=true"
	out, err := p.run("", "helm", "upgrade", "weir", chartDir, "--namespace", namespace, own, routed)
	if err == nil || !strings.Contains(out, "lacks the name kubernetes.default.svc.cluster.local.") {
		t.Errorf("a certificate without the aliased names: %v\n%s", err, out)
	}
	complete := named[corev1.Secret](t, render(t, namespace), "weir-serving-tls")
	complete.Name = "complete"
	p.mustRun(t, string(must(json.Marshal(complete))(t)), "kubectl", "create", "--filename=-")
	bundle := append(complete.Data["ca.crt"], p.B.Direct().CA...)
	m := p.install(t, namespace, routed, "--set=certificates.servingSecret=complete", "--set-literal=kubeconfig.caBundle="+string(bundle))
	pod := p.newPod(t, m.workloads(t)[0], "weir")
	announced := must(os.ReadFile(flag(pod.Args, "route-ca-file")))(t)
	trusted := all[admissionv1.MutatingWebhookConfiguration](m)[0].Webhooks[0].ClientConfig.CABundle
	if !bytes.Equal(announced, bundle) || !bytes.Equal(trusted, bundle) {
		t.Errorf("weir announces\n%s\nand the apiserver trusts\n%s", announced, trusted)
	}
}

// TestCertManagerIsAskedForTheSameCertificates compares its requests with the self-signed certificates, with which other
// tests run weir.
func TestCertManagerIsAskedForTheSameCertificates(t *testing.T) {
	m := render(t, namespace, sharded, everything, certManager)
	certificates, issuers := custom(m, "Certificate"), custom(m, "Issuer")
	text := func(object *unstructured.Unstructured, path ...string) string {
		if object == nil {
			t.Fatalf("an object is missing:\n%s", m.text)
		}
		value, _, _ := unstructured.NestedString(object.Object, append([]string{"spec"}, path...)...)
		return value
	}
	webhooks := all[admissionv1.MutatingWebhookConfiguration](m)[0]
	if from := webhooks.Annotations["cert-manager.io/inject-ca-from"]; from != "weir/weir-serving-tls" || webhooks.Webhooks[0].ClientConfig.CABundle != nil {
		t.Errorf("cert-manager does not fill in the webhooks' CA: %v", webhooks)
	}
	secrets := all[corev1.Secret](render(t, namespace, sharded, everything))
	if len(certificates) != len(secrets) || len(all[corev1.Secret](m)) > 0 {
		t.Errorf("there are Certificates for %v", slices.Sorted(maps.Keys(certificates)))
	}
	for _, secret := range secrets {
		request := certificates[secret.Name]
		wanted := must(tls.X509KeyPair(secret.Data["tls.crt"], secret.Data["tls.key"]))(t).Leaf
		issuer := issuers[text(request, "issuerRef", "name")]
		names, _, _ := unstructured.NestedStringSlice(request.Object, "spec", "dnsNames")
		usages, _, _ := unstructured.NestedStringSlice(request.Object, "spec", "usages")
		isCA, _, _ := unstructured.NestedBool(request.Object, "spec", "isCA")
		if text(request, "secretName") != secret.Name || isCA != wanted.IsCA || !slices.Equal(names, wanted.DNSNames) {
			t.Errorf("%s is requested as %v", secret.Name, request.Object)
		}
		if ca := text(issuer, "ca", "secretName"); !isCA && ca != wanted.Issuer.CommonName {
			t.Errorf("%s is signed by %q, not by %s", secret.Name, ca, wanted.Issuer.CommonName)
		}
		if isPeer := !isCA && wanted.Issuer.CommonName == "weir-peer-ca"; isPeer != slices.Contains(usages, "client auth") {
			t.Errorf("%s has the usages %v", secret.Name, usages)
		}
	}
}

func TestNoKeyIsCommitted(t *testing.T) {
	// The second pattern is the start of any PEM block in base64.
	grep := exec.Command("grep", "-rlE", "BEGIN.*PRIVATE KEY-----|LS0tLS1CRUdJTi", inCheckout(t, "deploy"))
	if out, _ := grep.CombinedOutput(); grep.ProcessState.ExitCode() != 1 {
		t.Errorf("keys or certificates are in: %s", strings.TrimSpace(string(out)))
	}
}
