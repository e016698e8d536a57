// Package deploy tests the deploy/ directory: the chart, and the plain manifests that are rendered from it. It inspects
// their objects, installs them on a real kube-apiserver, and runs weir with their arguments, Secrets and roles. The
// package pods stands in for the kubelet, so container settings (user, file system) are only checked statically.
// helm and promtool must be on PATH.
package deploy

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/manual"
)

// namespace is the namespace of the plain manifests. Tests install the chart into others.
const namespace = "weir"

// patience bounds every wait, on a machine that may be very busy.
const patience = 90 * time.Second

// plane is the run's control plane, and an administrator's shell in a checkout.
type plane struct {
	*cluster.Cluster
	shell *manual.Shell
}

// Each step of the plain manifests' READMEs runs once, after the preceding ones, in the first test that needs it.
var (
	started             = sync.OnceValues(startPlane)
	namespaceCreated    = after(started, shardsPage, 0)
	certificatesCreated = after(namespaceCreated, shardsPage, 1)
	shardsInstalled     = after(certificatesCreated, shardsPage, 2)
	installed           = after(shardsInstalled, proxiesPage, 0)
)

const (
	shardsPage  = "deploy/kubernetes/README.md"
	proxiesPage = "deploy/kubernetes/proxy/README.md"
)

// running is the control plane for TestMain to stop.
var running *cluster.Cluster

func TestMain(m *testing.M) {
	// A consistent list of a few objects is to show that the chart's roles and ticks allow a proof.
	cluster.DisableDirectReads()
	code := m.Run()
	if running != nil {
		running.Close()
	}
	os.Exit(code)
}

// apiserverSlice is what the apiserver would publish if it were not on loopback. Nothing connects to its address.
const apiserverSlice = `
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: kubernetes, namespace: default, labels: {kubernetes.io/service-name: kubernetes}}
addressType: IPv4
endpoints: [{addresses: [192.0.2.1], conditions: {ready: true}}]
ports: [{name: https, port: 6443}]
`

// startPlane starts an apiserver without weir, and creates the files that the READMEs' commands expect.
func startPlane() (*plane, error) {
	// With this flag the apiserver calls a webhook's endpoints, of which there are none, and never a cluster IP.
	flags := []string{"--enable-aggregator-routing"}
	c, err := cluster.Start(context.Background(), cluster.Options{NoWeir: true, SingleAPIServer: true, Flags: flags})
	if err != nil {
		return nil, err
	}
	running = c
	kubeconfig, err := c.WriteKubeconfig("admin", c.B.Direct(), cluster.AdminToken)
	if err != nil {
		return nil, err
	}
	shell, err := manual.NewShell(c, filepath.Join(c.Dir, "home"), kubeconfig)
	if err != nil {
		return nil, err
	}
	// The apiserver's own certificate is for 127.0.0.1, so it can serve as weir's.
	out, err := shell.Run("mkdir ~/.weir; ln -s ../../pki/server.crt ~/.weir/tls.crt; ln -s ../../pki/server.key ~/.weir/tls.key")
	if err != nil {
		return nil, fmt.Errorf("%w\n%s", err, out)
	}
	p := &plane{c, shell}
	if out, err := p.run(apiserverSlice, "kubectl", "create", "--filename=-"); err != nil {
		return nil, fmt.Errorf("%w\n%s", err, out)
	}
	return p, nil
}

// after returns a function that runs one shell block of a page, once, after the preceding steps.
func after(before func() (*plane, error), page string, block int) func() (*plane, error) {
	return sync.OnceValues(func() (*plane, error) {
		p, err := before()
		if err != nil {
			return nil, err
		}
		blocks, err := manual.Blocks(page)
		if err != nil || block >= len(blocks) {
			return nil, fmt.Errorf("%s has no block %d: %v", page, block, err)
		}
		if out, err := p.shell.Run(blocks[block].Script); err != nil {
			return nil, fmt.Errorf("%s: %w\n%s", blocks[block], err, out)
		}
		return p, p.shell.CheckNoCredentials()
	})
}

// run runs a program in the shell with input on stdin, and returns its combined output.
func (p *plane) run(input, program string, args ...string) (string, error) {
	command := p.shell.Command(program, args...)
	command.Stdin = strings.NewReader(input)
	out, err := command.CombinedOutput()
	return string(out), err
}

// mustRun is like run, but fails the test if the program does.
func (p *plane) mustRun(t *testing.T, input, program string, args ...string) string {
	t.Helper()
	out, err := p.run(input, program, args...)
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
	return out
}

// must returns a function that yields value, or fails the test if err is set.
func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

// inCheckout returns the absolute path of a file of the repository.
func inCheckout(t *testing.T, path string) string {
	t.Helper()
	return filepath.Join(must(manual.Checkout())(t), path)
}
