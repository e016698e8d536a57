// Package kubelet streams exec, attach, port-forward and logs from a fake kubelet through weir, with the real kubectl.
package kubelet

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"k8s.io/klog/v2"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/fakekubelet"
	"weir.dev/tests/real/internal/modes"
)

var (
	// plane is the control plane of this run, with weir in front.
	plane *cluster.Cluster
	// backend is the kubelet of its one node.
	backend *fakekubelet.Kubelet

	nextID atomic.Int64
)

const (
	node         = "backend"
	podNamespace = "default"
	// waitTimeout is a generous timeout for any single step.
	waitTimeout = 30 * time.Second
)

func TestMain(m *testing.M) {
	klog.SetLogger(klog.Logger{})
	os.Exit(run(m))
}

func run(m *testing.M) int {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	var err error
	options := cluster.Options{Mirrors: []string{"configmaps"}, SingleAPIServer: !modes.IsLong(), Plain: modes.IsPlain()}
	if plane, err = cluster.Start(ctx, options); err != nil {
		fmt.Fprintln(os.Stderr, "start of the control plane:", err)
		return 1
	}
	defer plane.Close()
	backend = fakekubelet.New(plane.Dir)
	defer backend.Close()
	admin := plane.Upstream(cluster.AdminToken, "kubelet-suite")
	defer admin.Close()
	if _, err := admin.Write(ctx, http.MethodPost, "/api/v1/nodes", []byte(backend.Node(node))); err != nil {
		fmt.Fprintln(os.Stderr, "the node of the kubelet:", err)
		return 1
	}
	return m.Run()
}

// weirClient returns an admin client of weir.
func weirClient(t testing.TB) *client.Client {
	c := client.New(plane.Weir.Endpoint(0), cluster.AdminToken, fmt.Sprintf("kubelet-suite-%d/%s", nextID.Add(1), t.Name()))
	t.Cleanup(c.Close)
	return c
}

// upstreamClient returns a client that bypasses weir.
func upstreamClient(t testing.TB) *client.Client {
	c := plane.Upstream(cluster.AdminToken, fmt.Sprintf("kubelet-suite-direct-%d/%s", nextID.Add(1), t.Name()))
	t.Cleanup(c.Close)
	return c
}

// createPod makes a pod that runs on the node and returns its name and its path.
func createPod(t testing.TB) (name, path string) {
	t.Helper()
	admin := upstreamClient(t)
	name = fmt.Sprintf("p%d", nextID.Add(1))
	const all = "/api/v1/namespaces/" + podNamespace + "/pods"
	body := fmt.Sprintf(`{"apiVersion":"v1","kind":"Pod","metadata":{"name":%q},"spec":{"nodeName":%q,"containers":[{"name":"main","image":"none","stdin":true}]}}`, name, node)
	if _, err := admin.Write(t.Context(), http.MethodPost, all, []byte(body)); err != nil {
		t.Fatal(err)
	}
	const running = `{"status":{"phase":"Running"}}`
	if _, err := admin.Write(t.Context(), http.MethodPatch, all+"/"+name+"/status", []byte(running)); err != nil {
		t.Fatal(err)
	}
	return name, all + "/" + name
}

// kubectl runs the real kubectl through weir.
type kubectl struct {
	t          testing.TB
	kubeconfig string
	env        []string
}

// transports are kubectl's two streaming protocols, with the verb that identifies each in the audit log.
var transports = []struct {
	name, verb string
	env        []string
}{
	{"WebSocket", "get", []string{"KUBECTL_REMOTE_COMMAND_WEBSOCKETS=true", "KUBECTL_PORT_FORWARD_WEBSOCKETS=true"}},
	{"SPDY", "create", []string{"KUBECTL_REMOTE_COMMAND_WEBSOCKETS=false", "KUBECTL_PORT_FORWARD_WEBSOCKETS=false"}},
}

func kubectlWith(t testing.TB, env []string) kubectl {
	t.Helper()
	path, err := plane.WriteKubeconfig(fmt.Sprintf("kubectl-%d", nextID.Add(1)), plane.Weir.Endpoint(0), cluster.AdminToken)
	if err != nil {
		t.Fatal(err)
	}
	return kubectl{t, path, env}
}

// kubectlWithCertificate returns a kubectl that authenticates with a client certificate.
func kubectlWithCertificate(t testing.TB, env []string, cert cluster.ClientCertificate) kubectl {
	t.Helper()
	path, err := plane.WriteCertificateKubeconfig(fmt.Sprintf("kubectl-%d", nextID.Add(1)), plane.Weir.Endpoint(0), cert)
	if err != nil {
		t.Fatal(err)
	}
	return kubectl{t, path, env}
}

// command returns a kubectl command for the caller to run.
func (k kubectl) command(ctx context.Context, args ...string) *exec.Cmd {
	command := plane.Kubectl(ctx, k.kubeconfig, append([]string{"-n", podNamespace}, args...)...)
	command.Env = append(command.Env, k.env...)
	return command
}

// run runs kubectl with input on stdin, and returns its stdout, stderr and error.
func (k kubectl) run(input string, args ...string) (string, string, error) {
	ctx, cancel := context.WithTimeout(k.t.Context(), 4*waitTimeout)
	defer cancel()
	command := k.command(ctx, args...)
	command.Stdin = strings.NewReader(input)
	var stdout, stderr bytes.Buffer
	command.Stdout, command.Stderr = &stdout, &stderr
	err := command.Run()
	return stdout.String(), stderr.String(), err
}

// must is like run, but fails the test on error.
func (k kubectl) must(input string, args ...string) string {
	k.t.Helper()
	out, stderr, err := k.run(input, args...)
	if err != nil {
		k.t.Fatalf("kubectl %s: %v\n%s%s", strings.Join(args, " "), err, out, stderr)
	}
	return out
}
