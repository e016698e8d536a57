// Tests of the proxy manifests.

package deploy

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/audit"
	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/roles"
)

const proxyDir = "deploy/kubernetes/proxy"

// proxyManifests is all of deploy/kubernetes/proxy, one of each kind.
type proxyManifests struct {
	account    corev1.ServiceAccount
	role       rbacv1.ClusterRole
	binding    rbacv1.ClusterRoleBinding
	service    corev1.Service
	network    networkingv1.NetworkPolicy
	deployment appsv1.Deployment
	budget     policyv1.PodDisruptionBudget
}

// readProxies reads the proxy manifests. Unknown fields and a second object of a kind are errors.
func readProxies(t *testing.T) *proxyManifests {
	t.Helper()
	root, err := checkout()
	if err != nil {
		t.Fatal(err)
	}
	paths, err := filepath.Glob(filepath.Join(root, proxyDir, "*.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	m := &proxyManifests{}
	into := map[string]any{
		"ServiceAccount": &m.account, "ClusterRole": &m.role, "ClusterRoleBinding": &m.binding, "Service": &m.service,
		"NetworkPolicy": &m.network, "Deployment": &m.deployment, "PodDisruptionBudget": &m.budget,
	}
	for _, path := range paths {
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, document := range bytes.Split(content, []byte("\n---\n")) {
			var is metav1.TypeMeta
			if err := yaml.Unmarshal(document, &is); err != nil {
				t.Fatal(err)
			}
			object := into[is.Kind]
			if object == nil {
				t.Fatalf("%s: unexpected %s", path, is.Kind)
			}
			delete(into, is.Kind)
			if err := yaml.UnmarshalStrict(document, object); err != nil {
				t.Fatalf("%s: %v", path, err)
			}
		}
	}
	if len(into) > 0 {
		t.Fatalf("there is no %v", into)
	}
	return m
}

func (m *proxyManifests) container() corev1.Container {
	return m.deployment.Spec.Template.Spec.Containers[0]
}

func TestProxyManifestsAndPodsAreAdmitted(t *testing.T) {
	m, p := readProxies(t), requireStep(t, namespaceCreated)
	if out, err := p.kubectl("", append(dryRun, proxyDir)...); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	template := m.deployment.Spec.Template
	body, err := json.Marshal(corev1.Pod{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{Name: "weir-proxy-x", Labels: template.Labels},
		Spec:       template.Spec,
	})
	if err != nil {
		t.Fatal(err)
	}
	admin := p.Upstream(cluster.AdminToken, "weir-deploy/pods")
	defer admin.Close()
	// Pods need their service account to exist.
	account, err := json.Marshal(m.account)
	if err != nil {
		t.Fatal(err)
	}
	if out, err := p.kubectl(string(account), "apply", "--filename", "-"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	path := "/api/v1/namespaces/" + namespace + "/pods?dryRun=All&fieldValidation=Strict"
	response, err := admin.Write(t.Context(), http.MethodPost, path, body)
	if err != nil {
		t.Fatal(err)
	}
	if warnings := response.Header.Values("Warning"); len(warnings) > 0 {
		t.Error(warnings)
	}
}

func TestProxyRoleMatchesGeneratedRole(t *testing.T) {
	m := readProxies(t)
	account := m.account.Namespace + ":" + m.account.Name
	command := exec.Command(cluster.WeirBinary(), "rbac", "--proxy-service-account", account)
	out, err := command.Output()
	if err != nil {
		t.Fatal(err)
	}
	documents := bytes.Split(out, []byte("\n---\n"))
	assertSameRules(t, m.role, must(roles.FromCommand(exec.Command(cluster.WeirBinary(), "rbac")))(t)[m.role.Name])
	var printed rbacv1.ClusterRoleBinding
	if err := yaml.UnmarshalStrict(documents[len(documents)-1], &printed); err != nil {
		t.Fatal(err)
	}
	if fmt.Sprint(printed.Subjects, printed.RoleRef) != fmt.Sprint(m.binding.Subjects, m.binding.RoleRef) {
		t.Errorf("%v is bound, not %v", m.binding, printed)
	}
	if strings.Count(string(out), "kind: ClusterRoleBinding") != 1 {
		t.Errorf("other roles are bound as well:\n%s", out)
	}
}

func TestProxySelectorsMatchOnlyProxies(t *testing.T) {
	m := readProxies(t)
	pods := labels.Set(m.deployment.Spec.Template.Labels)
	affinity := m.deployment.Spec.Template.Spec.Affinity.PodAntiAffinity
	selectors := map[string]*metav1.LabelSelector{
		"Deployment": m.deployment.Spec.Selector, "PodDisruptionBudget": m.budget.Spec.Selector,
		"NetworkPolicy": &m.network.Spec.PodSelector, "Service": {MatchLabels: m.service.Spec.Selector},
		"node":  affinity.RequiredDuringSchedulingIgnoredDuringExecution[0].LabelSelector,
		"zones": affinity.PreferredDuringSchedulingIgnoredDuringExecution[0].PodAffinityTerm.LabelSelector,
	}
	for name, selector := range selectors {
		parsed, err := metav1.LabelSelectorAsSelector(selector)
		if err != nil {
			t.Fatal(err)
		}
		if !parsed.Matches(pods) || parsed.Empty() {
			t.Errorf("%s does not select the proxies: %v", name, selector)
		}
		if got := selectedSets(t, loadManifests(t), selector); len(got) > 0 {
			t.Errorf("%s selects %v", name, got)
		}
	}
	// The shards' NetworkPolicy allows the proxies by their shared label.
	if pods["app.kubernetes.io/name"] != "weir" || m.deployment.Namespace != namespace {
		t.Errorf("the shards' NetworkPolicy blocks %v", pods)
	}
	if budget := m.budget.Spec.MaxUnavailable; budget == nil || budget.IntValue() != 1 || *m.deployment.Spec.Replicas < 2 {
		t.Errorf("a drain may evict all proxies: %v", budget)
	}
	for _, port := range []string{m.service.Spec.Ports[0].TargetPort.String(), "https", "admin"} {
		if resolvePort(m.container(), port) == 0 {
			t.Errorf("no port %s", port)
		}
	}
	shard := loadManifests(t).sets[0].Spec.Template.Spec.Containers[0]
	if m.container().Image != shard.Image {
		t.Errorf("proxies have the image %s, and shards %s", m.container().Image, shard.Image)
	}
	for _, name := range []string{"nodes-dns", "shards"} {
		if got, wanted := must(flag(m.container(), name))(t), must(flag(shard, name))(t); got != wanted {
			t.Errorf("--%s=%s, and %s at the shards", name, got, wanted)
		}
	}
	drain := must(time.ParseDuration(must(flag(m.container(), "drain"))(t)))(t)
	if grace := *m.deployment.Spec.Template.Spec.TerminationGracePeriodSeconds; time.Duration(grace)*time.Second < drain+20*time.Second {
		t.Errorf("killed after %d s, with a drain of %s", grace, drain)
	}
}

// proxyArguments returns the manifest's arguments with local addresses, files and credentials substituted.
func (p *pod) proxyArguments(t *testing.T, kubeconfig string, nodes []string) []string {
	t.Helper()
	at := func(name string) string { return filepath.Join(p.dir, name) }
	table := map[string][]string{
		"--listen=0.0.0.0:6443":                            {"--listen=" + p.hostPort("https")},
		"--admin=0.0.0.0:9090":                             {"--admin=" + p.hostPort("admin")},
		"--nodes-dns=weir-shards.weir.svc:7443":            nodes,
		"--shards=4":                                       nil,
		"--peer-ca=/etc/weir/peer/ca.crt":                  {"--peer-ca=" + at("ca.crt")},
		"--peer-cert=/etc/weir/peer/tls.crt":               {"--peer-cert=" + at("tls.crt")},
		"--peer-key=/etc/weir/peer/tls.key":                {"--peer-key=" + at("tls.key")},
		"--tls-cert-file=/etc/weir/serving/tls.crt":        {"--tls-cert-file=" + at("serving.crt")},
		"--tls-private-key-file=/etc/weir/serving/tls.key": {"--tls-private-key-file=" + at("serving.key")},
		"--in-cluster":                                     {"--kubeconfig=" + kubeconfig},
	}
	args, err := substitute(p.container.Args, table)
	if err != nil {
		t.Fatal(err)
	}
	return args
}

// servingPair writes serving.crt and serving.key for the address, and returns the certificate.
func servingPair(t *testing.T, dir, address string) []byte {
	t.Helper()
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		Subject:      pkix.Name{CommonName: "weir"},
		DNSNames:     []string{"weir.weir.svc"},
		IPAddresses:  []net.IP{net.ParseIP(address)},
		NotBefore:    time.Now().Add(-time.Hour),
		NotAfter:     time.Now().Add(time.Hour),
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	der := must(x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key))(t)
	secret := must(x509.MarshalPKCS8PrivateKey(key))(t)
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	for name, content := range map[string][]byte{
		"serving.crt": certificate, "serving.key": pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return certificate
}

// assertPermissionsUsed asserts that the proxies were denied nothing but the optional /flagz, and used each
// permission that does not depend on client certificates.
func (m *proxyManifests) assertPermissionsUsed(t *testing.T, p *plane) {
	t.Helper()
	user := fmt.Sprintf("system:serviceaccount:%s:%s", m.account.Namespace, m.account.Name)
	entries, err := audit.NewLog(p.B).Select(audit.Filter{User: user})
	if err != nil {
		t.Fatal(err)
	}
	used := map[string]bool{}
	for _, entry := range entries {
		if code := entry.ResponseStatus.Code; code == http.StatusForbidden && !entry.IsFlagz() || code == http.StatusUnauthorized {
			t.Errorf("upstream rejected %s with %d", entry.URI, code)
		}
		used[entry.Verb+" "+entry.ObjectRef.Resource] = true
	}
	for _, permission := range []string{"get apiservices", "get customresourcedefinitions", "list rolebindings", "watch clusterroles"} {
		if !used[permission] {
			t.Errorf("unused permission to %s: %v", permission, used)
		}
	}
}

// TestProxiesRunWithManifestArguments follows the proxy README, runs a proxy in front of the shards
// with the Deployment's token and Secrets, and stops it as a kubelet does.
func TestProxiesRunWithManifestArguments(t *testing.T) {
	m, p := readProxies(t), requireStep(t, installed)
	address := loopback()
	serving := servingPair(t, p.root, address)
	steps := find(t, proxyDir+"/README.md", "^```sh\n((?s:.*?))^```$")
	if out, err := p.command("sh", "-euc", steps).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	pods := startPods(t, p, loadManifests(t))
	kubeconfig, err := p.WriteKubeconfig("proxies", p.B.Direct(), tokenOf(t, p, m.account))
	if err != nil {
		t.Fatal(err)
	}
	proxy := &pod{name: "weir-proxy", container: m.container(), address: address, dir: t.TempDir()}
	proxy.ports = freePorts(t, proxy)
	volumes := m.deployment.Spec.Template.Spec.Volumes
	proxy.mount(t, secret(t, p, volumes[0].Secret.SecretName))
	for name, content := range secret(t, p, volumes[1].Secret.SecretName) {
		proxy.mount(t, map[string][]byte{strings.Replace(name, "tls", "serving", 1): content})
	}
	args := proxy.proxyArguments(t, kubeconfig, nodeFlags(pods))
	proxy.start(t, append(args, "--mirror="+mirroredNames()))
	for description, probe := range map[string]*corev1.Probe{
		"start": m.container().StartupProbe, "life": m.container().LivenessProbe, "readiness": m.container().ReadinessProbe,
	} {
		proxy.await(t, description, func() error { return proxy.probe(probe) })
	}
	endpoint := client.Endpoint{Name: "proxy", URL: "https://" + proxy.hostPort("https"), CA: serving}
	asks := client.New(endpoint, cluster.AdminToken, "weir-deploy/client")
	defer asks.Close()
	awaitMirrored(t, p, asks)
	assertUnmirroredForwarded(t, asks)
	m.assertPermissionsUsed(t, p)
	if err := proxy.command.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	asks.Close()
	grace := time.Duration(*m.deployment.Spec.Template.Spec.TerminationGracePeriodSeconds) * time.Second
	select {
	case <-proxy.done:
		if code := proxy.command.ProcessState.ExitCode(); code != 0 {
			t.Errorf("exit code %d\n%s", code, proxy.tail())
		}
	case <-time.After(grace):
		t.Errorf("still running after %s\n%s", grace, proxy.tail())
	}
}
