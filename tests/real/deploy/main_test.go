// Package deploy tests the deploy/ directory. It inspects the manifests, dry-runs them on a real
// kube-apiserver, follows the README, and runs weir with the manifests' arguments. The tests stand in for the
// kubelet, so container settings (user, file system) are only checked statically.
package deploy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"weir.dev/tests/real/cluster"
)

// plane is the run's control plane, and a directory that looks like a checkout with kubectl and weir
// installed.
type plane struct {
	*cluster.Cluster
	root string // the working directory of the README's commands
}

// Each installation step runs once, after the preceding steps, in the first test that needs it.
var (
	started             = sync.OnceValues(startPlane)
	namespaceCreated    = after(started, 0)          // the namespace exists
	certificatesCreated = after(namespaceCreated, 1) // the certificates exist
	installed           = after(certificatesCreated, 2)
)

// running is the control plane for TestMain to stop.
var running *cluster.Cluster

func TestMain(m *testing.M) {
	code := m.Run()
	if running != nil {
		running.Close()
	}
	os.Exit(code)
}

// startPlane starts the apiservers without weir and creates the files that the README's commands expect.
func startPlane() (*plane, error) {
	ctx := context.Background()
	c, err := cluster.Start(ctx, cluster.Options{Plain: true})
	if err != nil {
		return nil, err
	}
	running = c
	p := &plane{c, filepath.Join(c.Dir, "root")}
	root, err := checkout()
	if err != nil {
		return nil, err
	}
	kubeconfig, err := c.WriteKubeconfig("admin", c.B.Direct(), cluster.AdminToken)
	if err != nil {
		return nil, err
	}
	bin := filepath.Join(p.root, "bin")
	if err := os.MkdirAll(bin, 0o700); err != nil {
		return nil, err
	}
	return p, errors.Join(
		os.Symlink(c.Kubectl(ctx, kubeconfig).Path, filepath.Join(bin, "kubectl")),
		os.Symlink(cluster.WeirBinary(), filepath.Join(bin, "weir")),
		os.Symlink(filepath.Join(root, "deploy"), filepath.Join(p.root, "deploy")),
		os.Symlink(kubeconfig, filepath.Join(p.root, "config")),
	)
}

// after returns a function that runs one README step, once, after the preceding ones.
func after(before func() (*plane, error), step int) func() (*plane, error) {
	return sync.OnceValues(func() (*plane, error) {
		p, err := before()
		if err != nil {
			return nil, err
		}
		steps, err := readSteps()
		if err != nil {
			return nil, err
		}
		if out, err := p.command("sh", "-euc", steps[step]).CombinedOutput(); err != nil {
			return nil, fmt.Errorf("%w\n%s\n%s", err, steps[step], out)
		}
		return p, nil
	})
}

// readSteps are the commands of the README that install everything, in order.
func readSteps() ([]string, error) {
	root, err := checkout()
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(filepath.Join(root, "deploy/kubernetes/README.md"))
	if err != nil {
		return nil, err
	}
	var steps []string
	for _, block := range regexp.MustCompile("(?ms)^```sh\n(.*?)^```$").FindAllSubmatch(text, -1) {
		steps = append(steps, string(block[1]))
	}
	if len(steps) != 3 {
		return nil, fmt.Errorf("the README has %d steps, not 3", len(steps))
	}
	return steps, nil
}

// command returns a command with the working directory and environment of a user who follows the README.
func (p *plane) command(name string, args ...string) *exec.Cmd {
	command := exec.Command(filepath.Join(p.root, "bin", name), args...)
	if name == "sh" {
		command = exec.Command(name, args...)
	}
	command.Dir = p.root
	command.Env = []string{
		"PATH=" + filepath.Join(p.root, "bin") + ":/usr/bin:/bin",
		"HOME=" + p.Dir,
		"KUBECONFIG=" + filepath.Join(p.root, "config"),
	}
	return command
}

// certs is where the README's commands write the certificates.
func (p *plane) certs() string { return filepath.Join(p.root, "certs") }

// kubectl runs the real kubectl with input on stdin and returns its combined output.
func (p *plane) kubectl(input string, args ...string) (string, error) {
	command := p.command("kubectl", args...)
	command.Stdin = strings.NewReader(input)
	out, err := command.CombinedOutput()
	return string(out), err
}

// requireStep returns the control plane once the installation step has run.
func requireStep(t *testing.T, step func() (*plane, error)) *plane {
	t.Helper()
	p, err := step()
	if err != nil {
		t.Fatal(err)
	}
	return p
}
