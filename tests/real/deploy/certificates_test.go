// Tests of the chart's certificates, and of the kubeconfig that trusts them.

package deploy

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/tools/clientcmd"

	"weir.dev/tests/real/pods"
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

// kubeconfigOf returns the server and the CA of the kubeconfig ConfigMap, whose two keys must have the same CA.
func kubeconfigOf(t *testing.T, m manifests) (string, []byte) {
	t.Helper()
	data := named[corev1.ConfigMap](t, m, "weir-kubeconfig").Data
	config := must(clientcmd.Load([]byte(data["kubeconfig"])))(t)
	server := config.Clusters[config.Contexts[config.CurrentContext].Cluster]
	if data["ca.crt"] != string(server.CertificateAuthorityData) {
		t.Errorf("the ConfigMap has two CAs: %v", data)
	}
	return server.Server, server.CertificateAuthorityData
}

func TestSelfSignedCertificatesSurviveUpgrades(t *testing.T) {
	t.Parallel()
	const namespace = "upgraded"
	p := must(started())(t)
	_, ca := kubeconfigOf(t, p.install(t, namespace, sharded, "--set=shard.count=1"))
	before := p.secrets(t, namespace)
	peerCA := before["weir-proxy-tls"]["ca.crt"]
	if verify(before["weir-serving-tls"], peerCA, "weir") == nil {
		t.Error("the peer CA signed the serving certificate")
	}
	upgrade := func(set string, issued ...string) {
		t.Helper()
		_, trusted := kubeconfigOf(t, p.install(t, namespace, "--reuse-values", "--set", set))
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
		before = after
	}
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

func TestKubeconfigTrustsAServingSecretOfTheUser(t *testing.T) {
	const namespace = "provided"
	p := must(started())(t)
	pki, own := filepath.Join(p.Dir, "pki"), "--set=certificates.servingSecret=own,service.port=6443"
	p.mustRun(t, "", "kubectl", "create", "namespace", namespace)
	p.mustRun(t, "", "kubectl", "--namespace", namespace, "create", "secret", "generic", "own",
		"--from-file=ca.crt="+pki+"/ca.crt", "--from-file=tls.crt="+pki+"/server.crt", "--from-file=tls.key="+pki+"/server.key")
	for source, m := range map[string]manifests{
		"the Secret": p.install(t, namespace, own),
		"caBundle":   render(t, namespace, own, "--set-file=kubeconfig.caBundle="+pki+"/ca.crt"),
	} {
		if server, ca := kubeconfigOf(t, m); server != "https://weir.provided.svc:6443" || !bytes.Equal(ca, p.B.Direct().CA) {
			t.Errorf("from %s: the server %s with the CA\n%s", source, server, ca)
		}
		if got := m.server(t).Spec.Template.Spec.Volumes[0].Secret.SecretName; got != "own" || len(all[corev1.Secret](m)) > 0 {
			t.Errorf("weir mounts %s, and the chart has %d Secrets", got, len(all[corev1.Secret](m)))
		}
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
