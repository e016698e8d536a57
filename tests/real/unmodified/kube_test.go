// The kube-rs client.

package unmodified

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"weir.dev/tests/real/internal/cluster"
)

// TestRF03_KubeRsLists runs kube-rs with a paginated list followed by a watch.
func TestRF03_KubeRsLists(t *testing.T) { verifyClient(t, "kube-rs-list") }

// TestBW06_KubeRsStreams runs kube-rs with a streaming list. It resumes without initial events after a
// disconnect.
func TestBW06_KubeRsStreams(t *testing.T) { verifyClient(t, "kube-rs-stream") }

func runKube(start string) func(*scenario, *testClient) (runningClient, error) {
	return func(s *scenario, f *testClient) (runningClient, error) {
		binary, err := kubeBinary()
		if err != nil {
			return nil, err
		}
		kubeconfig, err := f.kubeconfig(s)
		if err != nil {
			return nil, err
		}
		return runExternal(f, exec.Command(binary, kubeconfig, s.ns, start))
	}
}

// kubeBinary finds tests/examples/follow.rs, which the gate builds beside weir.
func kubeBinary() (string, error) {
	binary := filepath.Join(filepath.Dir(cluster.WeirBinary()), "examples/follow")
	if _, err := os.Stat(binary); err != nil {
		return "", fmt.Errorf("%w; build it with `cargo build --profile real --workspace --example follow`", err)
	}
	return binary, nil
}
