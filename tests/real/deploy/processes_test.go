// Tests that run shards with the manifests' arguments.

package deploy

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"k8s.io/client-go/tools/clientcmd"

	"weir.dev/tests/real/audit"
	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// arguments returns the manifest's arguments with local addresses, files and credentials substituted. The DNS
// name is replaced by an explicit list of nodes and their shards.
func (p *pod) arguments(t *testing.T, kubeconfig string, nodes []string) []string {
	t.Helper()
	table := map[string][]string{
		"--listen=0.0.0.0:7443":                 {"--listen=" + p.hostPort("peer")},
		"--advertise=$(POD_IP):7443":            {"--advertise=" + p.hostPort("peer")},
		"--admin=0.0.0.0:9090":                  {"--admin=" + p.hostPort("admin")},
		"--nodes-dns=weir-shards.weir.svc:7443": nodes,
		"--shards=4":                            nil, // implied by the --node flags
		"--peer-ca=/etc/weir/peer/ca.crt":       {"--peer-ca=" + filepath.Join(p.dir, "ca.crt")},
		"--peer-cert=/etc/weir/peer/tls.crt":    {"--peer-cert=" + filepath.Join(p.dir, "tls.crt")},
		"--peer-key=/etc/weir/peer/tls.key":     {"--peer-key=" + filepath.Join(p.dir, "tls.key")},
		"--in-cluster":                          {"--kubeconfig=" + kubeconfig},
	}
	args, err := substitute(p.container.Args, table)
	if err != nil {
		t.Fatalf("%s: %v", p.name, err)
	}
	kept := []string{"shard", "--shard=" + p.shard}
	if !slices.Equal(args[:2], kept) || len(p.container.Args) != len(kept)+len(table) {
		t.Fatalf("%s: the manifest has unexpected arguments: %q", p.name, p.container.Args)
	}
	return args
}

// startPods starts a pod for each replica of each shard and waits until their probes succeed.
func startPods(t *testing.T, p *plane, m *manifests) []*pod {
	t.Helper()
	kubeconfig, err := p.WriteKubeconfig("shards", p.B.Direct(), accountToken(t, p))
	if err != nil {
		t.Fatal(err)
	}
	pods := newPods(t, m)
	for _, pod := range pods {
		set := m.sets[slices.Index(shardAssignments(m), pod.shard)]
		pod.mount(t, secret(t, p, set.Spec.Template.Spec.Volumes[0].Secret.SecretName))
		pod.start(t, pod.arguments(t, kubeconfig, nodeFlags(pods)))
	}
	for _, pod := range pods {
		pod.await(t, "start", func() error { return pod.probe(pod.container.StartupProbe) })
		pod.await(t, "readiness", func() error { return pod.probe(pod.container.ReadinessProbe) })
	}
	return pods
}

func shardAssignments(m *manifests) []string {
	all := make([]string, len(m.sets))
	for i := range m.sets {
		all[i], _ = flag(m.sets[i].Spec.Template.Spec.Containers[0], "shard")
	}
	return all
}

func nodeFlags(pods []*pod) []string {
	var flags []string
	for _, pod := range pods {
		flags = append(flags, fmt.Sprintf("--node=%s=%s", pod.shard, pod.hostPort("peer")))
	}
	return flags
}

// TestShardsRunWithManifestArguments covers startup, serving and shutdown with one set of processes.
func TestShardsRunWithManifestArguments(t *testing.T) {
	m, p := loadManifests(t), requireStep(t, installed)
	pods := startPods(t, p, m)
	for _, pod := range pods {
		if err := pod.probe(pod.container.LivenessProbe); err != nil {
			t.Errorf("%s: liveness: %v", pod.name, err)
		}
		if err := pod.get("admin", "/metrics", checkMetrics); err != nil {
			t.Errorf("%s: /metrics: %v", pod.name, err)
		}
		ready, admin := pod.line(t, "ready: "), pod.line(t, "admin: ")
		if ready != pod.hostPort("peer") || admin != "http://"+pod.hostPort("admin") {
			t.Errorf("%s reports the addresses %s and %s", pod.name, ready, admin)
		}
	}
	proxy := startProxy(t, p, pods)
	defer proxy.Close()
	awaitMirrored(t, p, proxy)
	assertPermissionsUsed(t, p)
	assertUnmirroredForwarded(t, proxy)

	// Stop the second replica of each shard. The first ones must keep serving.
	var group sync.WaitGroup
	stay := []*pod{}
	for number, pod := range pods {
		if number%2 == 0 {
			stay = append(stay, pod)
		} else {
			group.Go(func() { pod.terminate(t, m, p.certs()) })
		}
	}
	group.Wait()
	awaitMirrored(t, p, proxy)
	for _, pod := range stay {
		group.Go(func() { pod.terminate(t, m, p.certs()) })
	}
	group.Wait()

	// With no replicas left, reads are forwarded upstream, and unmirrored resources are unaffected.
	for _, path := range mirrored {
		if response := proxy.Must(t, client.Request{Path: path}); response.Status != http.StatusOK || client.FromMirror(response.Header) {
			t.Errorf("%s without shards: %d\n%s", path, response.Status, client.Excerpt(response.Body))
		}
	}
	assertUnmirroredForwarded(t, proxy)
}

// TestANodeIsFoundByName stays as close to the manifest as one machine allows: the node listens on all
// interfaces and uses --nodes-dns, which resolves to this node alone.
func TestANodeIsFoundByName(t *testing.T) {
	m, p := loadManifests(t), requireStep(t, installed)
	kubeconfig, err := p.WriteKubeconfig("shard", p.B.Direct(), accountToken(t, p))
	if err != nil {
		t.Fatal(err)
	}
	set := m.sets[0]
	lone := newPod(t, &set, set.Name+"-0")
	lone.address = "0.0.0.0"
	lone.ports = freePorts(t, lone)
	lone.address = "127.0.0.1"
	lone.mount(t, secret(t, p, set.Spec.Template.Spec.Volumes[0].Secret.SecretName))
	peer, admin := lone.ports[resolvePort(lone.container, "peer")], lone.ports[resolvePort(lone.container, "admin")]
	args := lone.arguments(t, kubeconfig, []string{fmt.Sprintf("--nodes-dns=localhost:%d", peer), "--shards=4"})
	args, err = substitute(args, map[string][]string{
		"--listen=" + lone.hostPort("peer"): {fmt.Sprintf("--listen=0.0.0.0:%d", peer)},
		"--admin=" + lone.hostPort("admin"): {fmt.Sprintf("--admin=0.0.0.0:%d", admin)},
	})
	if err != nil {
		t.Fatal(err)
	}
	lone.start(t, args)
	lone.await(t, "readiness", func() error { return lone.probe(lone.container.ReadinessProbe) })
	lone.terminate(t, m, p.certs())
}

// checkMetrics checks that the response is in the Prometheus text format and has a weir metric.
func checkMetrics(response *http.Response, body []byte) error {
	kind := response.Header.Get("Content-Type")
	if response.StatusCode != http.StatusOK || !strings.HasPrefix(kind, "application/openmetrics-text") && !strings.HasPrefix(kind, "text/plain") {
		return fmt.Errorf("%d %s", response.StatusCode, kind)
	}
	if !strings.Contains(string(body), "# TYPE weir_") {
		return fmt.Errorf("no weir metric:\n%s", client.Excerpt(body))
	}
	return nil
}

// gracePeriod returns the manifests' termination grace period.
func gracePeriod(m *manifests) time.Duration {
	return time.Duration(*m.sets[0].Spec.Template.Spec.TerminationGracePeriodSeconds) * time.Second
}

// terminate sends SIGTERM as a kubelet does. The process must report not ready while a peer is connected, and exit
// with 0 once the peer disconnects. Without that peer it could exit before being probed.
func (p *pod) terminate(t *testing.T, m *manifests, certs string) {
	peer, err := p.connect(certs)
	if err != nil {
		t.Errorf("%s: %v", p.name, err)
		return
	}
	defer peer.Close()
	if err := p.command.Process.Signal(syscall.SIGTERM); err != nil {
		t.Errorf("%s: %v", p.name, err)
		return
	}
	killed := time.After(gracePeriod(m))
	for err := error(nil); err == nil; err = p.probe(p.container.ReadinessProbe) {
		select {
		case <-killed:
			t.Errorf("%s is ready while terminating\n%s", p.name, p.tail())
			return
		default:
		}
	}
	if err := p.probe(p.container.ReadinessProbe); err != statusError(http.StatusServiceUnavailable) {
		t.Errorf("%s: readiness: %v", p.name, err)
	}
	if err := p.probe(p.container.LivenessProbe); err != nil {
		t.Errorf("%s: liveness while terminating: %v", p.name, err)
	}
	peer.Close()
	select {
	case <-p.done:
		if code := p.command.ProcessState.ExitCode(); code != 0 {
			t.Errorf("%s ended with %d\n%s", p.name, code, p.tail())
		}
	case <-killed:
		t.Errorf("%s exceeded its grace period\n%s", p.name, p.tail())
	}
}

// connect opens an HTTP/2 connection as a proxy and then goes silent, ignoring even the node's GOAWAY.
func (p *pod) connect(certs string) (net.Conn, error) {
	own, err := tls.LoadX509KeyPair(filepath.Join(certs, "proxy.crt"), filepath.Join(certs, "proxy.key"))
	if err != nil {
		return nil, err
	}
	ca, err := os.ReadFile(filepath.Join(certs, "ca.crt"))
	if err != nil {
		return nil, err
	}
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(ca)
	peer, err := tls.Dial("tcp", p.hostPort("peer"), &tls.Config{
		RootCAs: trusted, Certificates: []tls.Certificate{own}, ServerName: "shard.weir.internal", NextProtos: []string{"h2"},
	})
	if err != nil {
		return nil, err
	}
	settings := "\x00\x00\x00\x04\x00\x00\x00\x00\x00" // an empty SETTINGS frame
	if _, err := io.WriteString(peer, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"+settings); err != nil {
		return nil, err
	}
	const confirmed = 4 // frame type SETTINGS; with flag 1 (ACK), the node has read ours
	header := make([]byte, 9)
	for {
		if _, err := io.ReadFull(peer, header); err != nil {
			return nil, err
		}
		if header[3] == confirmed && header[4] == 1 {
			return peer, nil
		}
		length := int64(header[0])<<16 | int64(header[1])<<8 | int64(header[2])
		if _, err := io.CopyN(io.Discard, peer, length); err != nil {
			return nil, err
		}
	}
}

// mirrored maps the mirrored resources to their paths: one from the core group, one from a built-in group,
// and one from a group whose name could belong to a CRD.
var mirrored = map[string]string{
	"configmaps":                        "/api/v1/configmaps",
	"deployments.apps":                  "/apis/apps/v1/deployments",
	"priorityclasses.scheduling.k8s.io": "/apis/scheduling.k8s.io/v1/priorityclasses",
}

func mirroredNames() string { return strings.Join(slices.Sorted(maps.Keys(mirrored)), ",") }

// startProxy starts the proxy of deploy/README.md in front of the pods.
func startProxy(t *testing.T, p *plane, pods []*pod) *client.Client {
	t.Helper()
	text := find(t, "deploy/README.md", `^    weir (proxy (?:.*\\\n)*.*)$`)
	certs := p.certs()
	written := filepath.Join(t.TempDir(), "weir.kubeconfig")
	args, err := substitute(strings.Fields(strings.ReplaceAll(text, "\\\n", " ")), map[string][]string{
		"--nodes-dns=weir-shards.weir.svc:7443": nodeFlags(pods),
		"--shards=4":                            nil,
		"--peer-ca=certs/ca.crt":                {"--peer-ca=" + filepath.Join(certs, "ca.crt")},
		"--peer-cert=certs/proxy.crt":           {"--peer-cert=" + filepath.Join(certs, "proxy.crt")},
		"--peer-key=certs/proxy.key":            {"--peer-key=" + filepath.Join(certs, "proxy.key")},
		"--kubeconfig=config":                   {"--kubeconfig=" + filepath.Join(p.root, "config")},
		"--listen=127.0.0.1:6443":               {"--listen=127.0.0.1:0"},
		"--write-kubeconfig=weir.kubeconfig":    {"--write-kubeconfig=" + written},
	})
	if err != nil {
		t.Fatal(err)
	}
	process := &pod{name: "proxy", dir: t.TempDir()}
	process.start(t, append(args, "--mirror="+mirroredNames()))
	process.line(t, "ready: ")
	return clientOf(t, written)
}

// clientOf returns a client for the kubeconfig that weir wrote.
func clientOf(t *testing.T, written string) *client.Client {
	t.Helper()
	config, err := clientcmd.LoadFromFile(written)
	if err != nil {
		t.Fatal(err)
	}
	for _, found := range config.Clusters {
		endpoint := client.Endpoint{Name: "proxy", URL: found.Server, CA: found.CertificateAuthorityData}
		return client.New(endpoint, cluster.AdminToken, "weir-deploy/client")
	}
	t.Fatal("the written kubeconfig names no cluster")
	return nil
}

// awaitMirrored polls the proxy until mirrors serve the lists, and compares them with upstream. This shows
// that the shards' token and the peer certificates work.
func awaitMirrored(t *testing.T, p *plane, proxy *client.Client) {
	t.Helper()
	upstream := p.Upstream(cluster.AdminToken, "weir-deploy/truth")
	defer upstream.Close()
	for _, path := range mirrored {
		const limit = 20 * time.Second
		deadline := time.Now().Add(limit)
		response := proxy.Must(t, client.Request{Path: path})
		for !client.FromMirror(response.Header) && time.Now().Before(deadline) {
			response = proxy.Must(t, client.Request{Path: path})
		}
		by := response.Header.Get(client.AnsweredByHeader)
		if response.Status != http.StatusOK || !client.FromMirror(response.Header) {
			t.Fatalf("%s: %d, by %q\n%s", path, response.Status, by, client.Excerpt(response.Body))
		}
		if got, wanted := names(t, response), names(t, upstream.Get(t, path)); !slices.Equal(got, wanted) || len(wanted) == 0 {
			t.Errorf("%s: %v, not %v", path, got, wanted)
		}
	}
}

// assertPermissionsUsed asserts that the shards used their own token, were never denied, and used each permission. weir
// tolerates some denials, so a missing permission might otherwise go unnoticed.
func assertPermissionsUsed(t *testing.T, p *plane) {
	t.Helper()
	log := audit.NewLog(p.B)
	account := loadManifests(t).accounts[0]
	entries, err := log.Select(audit.Filter{User: fmt.Sprintf("system:serviceaccount:%s:%s", account.Namespace, account.Name)})
	if err != nil {
		t.Fatal(err)
	}
	used := map[string]bool{}
	for _, entry := range entries {
		if code := entry.ResponseStatus.Code; code == http.StatusForbidden || code == http.StatusUnauthorized {
			t.Errorf("upstream rejected %s with %d", entry.URI, code)
		}
		used[entry.Verb+" "+entry.ObjectRef.Resource] = true
	}
	for _, permission := range []string{
		"get namespaces", "get apiservices", "get customresourcedefinitions",
		"list configmaps", "watch configmaps", "list deployments", "watch deployments",
	} {
		if !used[permission] {
			t.Errorf("unused permission to %s: %v", permission, slices.Sorted(maps.Keys(used)))
		}
	}
}

// assertUnmirroredForwarded asserts that a resource the shards cannot read is forwarded, even after a watch that would
// normally start its mirror.
func assertUnmirroredForwarded(t *testing.T, proxy *client.Client) {
	t.Helper()
	for _, query := range []string{"?watch=1&timeoutSeconds=1", ""} {
		response := proxy.Get(t, "/apis/rbac.authorization.k8s.io/v1/clusterroles"+query)
		if by := response.Header.Get(client.AnsweredByHeader); !strings.HasPrefix(by, "passed; ") {
			t.Errorf("clusterroles%s: answered by %q", query, by)
		}
	}
}

func names(t *testing.T, response client.Response) []string {
	t.Helper()
	var list struct{ Items []client.Object }
	if err := json.Unmarshal(response.Body, &list); err != nil {
		t.Fatalf("%v\n%s", err, client.Excerpt(response.Body))
	}
	var names []string
	for _, object := range list.Items {
		names = append(names, object.Key())
	}
	return names
}
