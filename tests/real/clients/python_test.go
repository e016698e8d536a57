// The Python client.

package clients

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"weir.dev/tests/real/cluster"
)

// TestRF03_Python runs the Python client's informer, and the loop from its documentation: list, watch, resume
// from the last revision, and relist after a 410.
func TestRF03_Python(t *testing.T) { verifyClient(t, "python") }

func runPython(s *scenario, f *testClient) (runningClient, error) {
	root, err := cluster.Root()
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(root, "clients", "python")
	install := exec.Command(filepath.Join(dir, "install.sh"))
	install.Stderr = os.Stderr
	out, err := install.Output()
	if err != nil {
		return nil, fmt.Errorf("install.sh: %w", err)
	}
	kubeconfig, err := f.kubeconfig(s)
	if err != nil {
		return nil, err
	}
	return runExternal(f, exec.Command(strings.TrimSpace(string(out)), filepath.Join(dir, "follow.py"), kubeconfig, s.ns))
}
