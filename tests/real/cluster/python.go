// The official Python client.

package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// PythonBinary installs the Python client if necessary, and returns its interpreter.
func PythonBinary() (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	install := exec.Command(filepath.Join(root, "clients/python/install.sh"))
	install.Stderr = os.Stderr
	out, err := install.Output()
	if err != nil {
		return "", fmt.Errorf("install.sh: %w", err)
	}
	return strings.TrimSpace(string(out)), nil
}
