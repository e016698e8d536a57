// The official Python client, and programs that use it.

package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// PythonBinary installs the Python client if necessary, and returns its interpreter.
func PythonBinary() (string, error) { return PythonWith("internal/python/requirements.txt") }

// PythonWith is like PythonBinary, for a file of requirements in this module.
func PythonWith(requirements string) (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	install := exec.Command(filepath.Join(root, "internal/python/install.sh"), filepath.Join(root, requirements))
	install.Stderr = os.Stderr
	out, err := install.Output()
	if err != nil {
		return "", fmt.Errorf("install.sh: %w", err)
	}
	return strings.TrimSpace(string(out)), nil
}
