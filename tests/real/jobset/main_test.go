// Package jobset compares JobSet, sharded as docs/guides/controllers.md says, with its unchanged release. README.md has the methods.
package jobset

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const (
	// patience ends the wait for something that must happen. A crashed member is evicted after 20 s, and JobSet backs off meanwhile.
	patience = 3 * time.Minute
	// pollPause keeps the test's lists and scrapes from taking the cores of the programs that it waits for.
	pollPause = 500 * time.Millisecond
)

// installed returns the directory of install-jobset.sh.
var installed = sync.OnceValues(func() (string, error) { return runScript("install-jobset.sh") })

// runScript runs a script of tests/real, and returns what it prints.
func runScript(name string) (string, error) {
	root, err := cluster.Root()
	if err != nil {
		return "", err
	}
	script := exec.Command(filepath.Join(root, name))
	script.Stderr = os.Stderr
	output, err := script.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w", name, err)
	}
	return strings.TrimSpace(string(output)), nil
}

// eventually retries attempt until it succeeds, and fails the test after the timeout.
func eventually(t testing.TB, description string, timeout time.Duration, attempt func() error) {
	t.Helper()
	wait.Eventually(t, description, timeout, func() error {
		t.Helper()
		err := attempt()
		if err != nil {
			time.Sleep(pollPause)
		}
		return err
	})
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// must(f())(t) returns the value of f, or fails the test on its error.
func must[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		check(t, err)
		return value
	}
}
