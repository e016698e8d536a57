// Package quickstart tests a new user's first commands with the real kubectl: installing weir, `weir dev`, and
// `weir serve --write-kubeconfig` with the kubeconfigs that local clusters come with.
package quickstart

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// plane is the control plane of this run. Each test starts its own weir.
var plane *cluster.Cluster

// waitTimeout is a generous timeout for any single step.
const waitTimeout = 2 * time.Minute

func TestMain(m *testing.M) {
	os.Exit(cluster.Run(m, func(ctx context.Context) (*cluster.Cluster, error) {
		var err error
		plane, err = cluster.Start(ctx, cluster.Options{NoWeir: true, SingleAPIServer: true, Unseeded: true})
		return plane, err
	}))
}

// home is a user's home directory. Commands run in it, with nothing of the test's environment.
type home struct {
	t   *testing.T
	dir string
	// weir is the binary to run.
	weir string
	env  []string
	runs int
	// accessLog has the logs of all runs.
	accessLog client.AccessLog
}

func newHome(t *testing.T) *home {
	dir := t.TempDir()
	return &home{t: t, dir: dir, weir: cluster.WeirBinary(), env: []string{"HOME=" + dir, "TMPDIR=" + dir}}
}

// write creates a file and its directory, and returns its absolute path.
func (h *home) write(name string, content []byte, mode os.FileMode) string {
	h.t.Helper()
	path := filepath.Join(h.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		h.t.Fatal(err)
	}
	if err := os.WriteFile(path, content, mode); err != nil {
		h.t.Fatal(err)
	}
	return path
}

// start runs a weir command on a free port until the test ends, and returns it and its URL once it is ready.
func (h *home) start(args ...string) (*cluster.Process, string) {
	h.t.Helper()
	command := exec.Command(h.weir, append(args, "--listen", "127.0.0.1:0", "--drain", "0s", cluster.AccessLogFlag)...)
	command.Dir, command.Env = h.dir, h.env
	h.runs++
	process, err := cluster.StartProcess(fmt.Sprintf("weir-%d", h.runs), h.dir, command)
	if err != nil {
		h.t.Fatal(err)
	}
	h.accessLog = append(h.accessLog, process.AccessLog()...)
	h.t.Cleanup(func() { process.Shutdown(waitTimeout) })
	ready, err := process.AwaitOutput(h.t.Context(), `ready: (https://\S+)\n`)
	if err != nil {
		h.t.Fatal(err)
	}
	return process, ready[1]
}

// try runs kubectl and returns its stdout and stderr.
func (h *home) try(kubeconfig string, args ...string) (string, string, error) {
	ctx, cancel := context.WithTimeout(h.t.Context(), waitTimeout)
	defer cancel()
	command := plane.Kubectl(ctx, kubeconfig, args...)
	command.Dir, command.Env = h.dir, h.env
	var stdout, stderr bytes.Buffer
	command.Stdout, command.Stderr = &stdout, &stderr
	err := command.Run()
	return strings.TrimSpace(stdout.String()), stderr.String(), err
}

// kubectl is like try, but fails the test on error.
func (h *home) kubectl(kubeconfig string, args ...string) string {
	h.t.Helper()
	stdout, stderr, err := h.try(kubeconfig, args...)
	if err != nil {
		h.t.Fatalf("kubectl %s: %v\n%s", strings.Join(args, " "), err, stderr)
	}
	return stdout
}

// readMirror gets a path, asserts that a mirror answered, and returns the body.
func (h *home) readMirror(kubeconfig, path string) string {
	h.t.Helper()
	var stdout, stderr string
	err := client.Repeat(func() (_ []client.SlowPass, err error) {
		if stdout, stderr, err = h.try(kubeconfig, "get", "--raw", path, "-v=8"); err != nil {
			return nil, err
		}
		return h.accessLog.SlowPassesIn(stderr)
	})
	if err != nil || !strings.Contains(stderr, "Weir-Answered-By: mirror") {
		h.t.Fatalf("no mirror answered %s (%v):\n%s", path, err, stderr)
	}
	return stdout
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}
