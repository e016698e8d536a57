// Tests that run weir as the plain manifests and their READMEs say.

package deploy

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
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

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/pods"
	"weir.dev/tests/real/internal/wait"
)

// TestPlainManifestsRun covers startup, serving and shutdown with one set of processes.
func TestPlainManifestsRun(t *testing.T) {
	m, p := plain(t), must(installed())(t)
	p.awaitRoles(t, m, "weir-shard", "weir-mirrored", "weir-proxy")
	s := p.start(t, m)
	weir := adminAt(t, forward(t, s.server, p.B.Direct().CA))
	p.awaitMirrored(t, weir)
	p.assertRolesSuffice(t, s, audit.Entry.IsFlagz)
	assertSecretsPassed(t, weir)
	p.awaitMirrored(t, p.startReadmeProxy(t, s.nodes))

	// The first replica of each shard keeps serving without the second.
	for _, replica := range []int{1, 0} {
		var group sync.WaitGroup
		for index := replica; index < len(s.shards); index += 2 {
			group.Go(func() { p.terminateShard(t, s.shards[index]) })
		}
		group.Wait()
		if replica == 1 {
			p.awaitMirrored(t, weir)
		}
	}
	for _, path := range mirrored {
		if response := weir.Get(t, path); client.FromMirror(response.Header) {
			t.Errorf("a mirror served %s without shards", path)
		}
	}

	weir.Close()
	if err := errors.Join(s.server.Process.Signal(syscall.SIGTERM), awaitCleanExit(s.server)); err != nil {
		t.Error(err)
	}
}

// TestANodeIsFoundByName stays as close to the manifest as one machine allows: the node listens on all
// interfaces and uses --nodes-dns, which resolves to this node alone.
func TestANodeIsFoundByName(t *testing.T) {
	p, set := must(installed())(t), plain(t).workloads(t)[0]
	lone := p.newPod(t, set, set.Name+"-0")
	listener := must(net.Listen("tcp", "0.0.0.0:0"))(t)
	port := listener.Addr().(*net.TCPAddr).Port
	listener.Close()
	for name, host := range map[string]string{"--listen=": "", "--advertise=": "127.0.0.1", "--nodes-dns=": "localhost"} {
		at := slices.IndexFunc(lone.Args, func(argument string) bool { return strings.HasPrefix(argument, name) })
		lone.Args[at] = fmt.Sprintf("%s%s:%d", name, host, port)
	}
	lone.Start(t)
	lone.AwaitReady(t)
}

// startReadmeProxy starts the proxy of deploy/README.md in front of the nodes.
func (p *plane) startReadmeProxy(t *testing.T, nodes []string) *client.Client {
	t.Helper()
	text := find(t, "deploy/README.md", `^    (weir proxy (?:.*\\\n)*.*)$`)
	text = strings.NewReplacer("\\\n", " ", "127.0.0.1:6443", "127.0.0.1:0", "$HOME", p.shell.Dir).Replace(text)
	return p.startWeir(t, withNodes(strings.Fields(text), nodes))
}

// startWeir runs a command line in the shell until the test ends, and returns a client for the server in the file
// of its --write-kubeconfig. Every consistent read takes a proof.
func (p *plane) startWeir(t *testing.T, args []string) *client.Client {
	t.Helper()
	process := must(cluster.StartProcess(args[1], t.TempDir(), p.shell.Command(args[0], append(args[1:], "--direct-reads=0")...)))(t)
	t.Cleanup(process.Kill)
	must(process.AwaitOutput(t.Context(), "(?m)^ready: "))(t)
	config := must(clientcmd.LoadFromFile(flag(args, "write-kubeconfig")))(t)
	server := config.Clusters[config.Contexts[config.CurrentContext].Cluster]
	return adminAt(t, client.Endpoint{Name: args[1], URL: server.Server, CA: server.CertificateAuthorityData})
}

// terminateShard sends SIGTERM as a kubelet does. The process must report not ready while a peer is connected, and exit
// with 0 once the peer disconnects. Without that peer it could exit before being probed.
func (p *plane) terminateShard(t *testing.T, pod *pods.Pod) {
	peer, err := connect(pod, filepath.Join(p.shell.Dir, ".weir/peers"))
	if err != nil {
		t.Errorf("%s: %v", pod.Name, err)
		return
	}
	signaled := pod.Process.Signal(syscall.SIGTERM)
	notReady := wait.Within(gracePeriod(pod), func() error {
		if err := pod.Probe(pod.Container.ReadinessProbe); err != pods.StatusError(http.StatusServiceUnavailable) {
			return fmt.Errorf("readiness while terminating: %v", err)
		}
		return nil
	})
	alive := pod.Probe(pod.Container.LivenessProbe)
	peer.Close()
	if err := errors.Join(signaled, notReady, alive, awaitCleanExit(pod)); err != nil {
		t.Errorf("%s: %v", pod.Name, err)
	}
}

func gracePeriod(pod *pods.Pod) time.Duration {
	return time.Duration(*pod.Template.Spec.TerminationGracePeriodSeconds) * time.Second
}

func awaitCleanExit(pod *pods.Pod) error {
	select {
	case <-pod.Process.Done():
		if code := pod.Process.ExitCode(); code != 0 {
			return fmt.Errorf("exit code %d\n%s", code, pod.Process.Tail())
		}
		return nil
	case <-time.After(gracePeriod(pod)):
		return fmt.Errorf("still running after the grace period\n%s", pod.Process.Tail())
	}
}

// connect opens an HTTP/2 connection as a proxy and then goes silent, ignoring even the node's GOAWAY.
func connect(pod *pods.Pod, certs string) (net.Conn, error) {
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
	peer, err := tls.Dial("tcp", pod.Address("peer"), &tls.Config{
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
