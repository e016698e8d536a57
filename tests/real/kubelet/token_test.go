// Tests of streams with the token that `--write-kubeconfig` writes for a certificate user.

package kubelet

import (
	"os/exec"
	"path/filepath"
	"testing"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// TestStreamsWithTheWrittenToken runs exec, port-forward and logs. Upstream's audit log must name weir's own user.
func TestStreamsWithTheWrittenToken(t *testing.T) {
	if modes.IsPlain() {
		t.Skip("the token is weir's own")
	}
	const user = "owner-of-weir"
	own, err := plane.WriteCertificateKubeconfig(user, plane.A.Direct(), cluster.ClientCertificate{Name: user, Groups: []string{"system:masters"}})
	if err != nil {
		t.Fatal(err)
	}
	written := filepath.Join(t.TempDir(), "weir.kubeconfig")
	serve := exec.Command(cluster.WeirBinary(), "serve", "--kubeconfig", own, "--listen", "127.0.0.1:0", "--write-kubeconfig", written)
	weir, err := cluster.StartProcess(user, plane.Dir, serve)
	if err != nil {
		t.Fatal(err)
	}
	defer weir.Kill()
	if _, err := weir.AwaitOutput(t.Context(), "ready: https"); err != nil {
		t.Fatal(err)
	}
	for _, transport := range transports {
		t.Run(transport.name, func(t *testing.T) {
			k := kubectl{t, written, transport.env}
			name, path := createPod(t)
			if out := k.must("heard", "exec", "-i", name, "--", "cat"); out != "heard" {
				t.Errorf("exec printed %q", out)
			}
			assertAuditedAs(t, user, transport.verb, path+"/exec")
			assertPortForward(t, k, name)
			assertAuditedAs(t, user, transport.verb, path+"/portforward")
			backend.Log(podNamespace, name).Write("a line\n")
			if out := k.must("", "logs", name); out != "a line\n" {
				t.Errorf("logs printed %q", out)
			}
		})
	}
}
