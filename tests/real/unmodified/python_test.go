// The Python client.

package unmodified

import (
	"os/exec"
	"testing"

	"weir.dev/tests/real/internal/cluster"
)

// TestRF03_Python runs the Python client's informer, and the loop from its documentation: list, watch, resume
// from the last revision, and relist after a 410.
func TestRF03_Python(t *testing.T) { verifyClient(t, "python") }

func runPython(s *scenario, f *testClient) (runningClient, error) {
	python, err := cluster.PythonBinary()
	if err != nil {
		return nil, err
	}
	kubeconfig, err := f.kubeconfig(s)
	if err != nil {
		return nil, err
	}
	return runExternal(f, exec.Command(python, "python/follow.py", kubeconfig, s.ns))
}
