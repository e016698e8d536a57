package clients

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"weir.dev/tests/real/cluster"
)

// TestRF03_KubeRsLists has kube-rs list, in pages, and watch from there.
func TestRF03_KubeRsLists(t *testing.T) { judge(t, "kube-rs-list") }

// TestBW06_KubeRsStreams has kube-rs begin with a watch that brings the state, and go on without it after each cut.
func TestBW06_KubeRsStreams(t *testing.T) { judge(t, "kube-rs-stream") }

func runKube(start string) func(*story, *follower) (program, error) {
	return func(s *story, f *follower) (program, error) {
		binary, err := kubeBinary()
		if err != nil {
			return nil, err
		}
		kubeconfig, err := f.kubeconfig(s)
		if err != nil {
			return nil, err
		}
		return runExternal(f, exec.Command(binary, kubeconfig, s.space, start))
	}
}

// kubeBinary finds tests/examples/follow.rs, which `cargo test` builds beside weir.
func kubeBinary() (string, error) {
	binary := filepath.Join(filepath.Dir(cluster.WeirBinary()), "examples/follow")
	if _, err := os.Stat(binary); err != nil {
		return "", fmt.Errorf("%w; build it with `cargo build --workspace --example follow`", err)
	}
	return binary, nil
}
