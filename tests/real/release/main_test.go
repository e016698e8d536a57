// Package release tests the scripts of release/ that need no build of weir. The long jobs `release` and `image` cover the others.
// helm, skopeo and python3 must be on PATH.
package release

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// inCheckout returns the absolute path of a file of the repository.
func inCheckout(t *testing.T, name string) string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join("../../..", name))
	check(t, err)
	return path
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// write creates a file and its directory, and returns its path.
func write(t *testing.T, dir, name, content string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	check(t, os.MkdirAll(filepath.Dir(path), 0o700))
	check(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

func read(t *testing.T, dir, name string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(dir, name))
	check(t, err)
	return string(content)
}

// result is the combined output of a program, and its failure.
type result struct {
	output string
	err    error
}

func run(t *testing.T, program string, args ...string) result {
	output, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput()
	return result{strings.TrimSpace(string(output)), err}
}

// succeeds returns the output of a program that must not have failed.
func (r result) succeeds(t *testing.T) string {
	t.Helper()
	if r.err != nil {
		t.Fatalf("%v\n%s", r.err, r.output)
	}
	return r.output
}

func (r result) failsWith(t *testing.T, messages ...string) {
	t.Helper()
	for _, message := range messages {
		if r.err == nil || !strings.Contains(r.output, message) {
			t.Errorf("want a failure with %q: %v\n%s", message, r.err, r.output)
		}
	}
}
