// Starting kube-controller-manager and its controllers.

package cluster

import (
	"strings"

	"weir.dev/tests/real/internal/client"
)

// ControllersToken authenticates as system:kube-controller-manager, with that user's default permissions.
const ControllersToken = "suite-controllers"

// StartControllerManager starts kube-controller-manager (built only in long mode) against the endpoint, as the admin,
// with the given --controllers values. It does not wait for readiness. The caller stops the process.
func (c *Cluster) StartControllerManager(endpoint client.Endpoint, controllers ...string) (*Process, error) {
	return c.startManager(endpoint, AdminToken, controllers)
}

// StartGarbageCollector starts the garbage collector and the namespace controller, each with its own service account as
// in most clusters. If realManager is set (long mode), they run in the real kube-controller-manager. The caller
// stops the process.
func (c *Cluster) StartGarbageCollector(endpoint client.Endpoint, realManager bool) (*Process, error) {
	if realManager {
		names := []string{"garbage-collector-controller", "namespace-controller"}
		return c.startManager(endpoint, ControllersToken, names, "--use-service-account-credentials")
	}
	return c.startControllers(endpoint)
}

// StartNamespaceControllers starts the controllers of StartGarbageCollector plus those that create each namespace's default objects. The
// caller stops the process.
func (c *Cluster) StartNamespaceControllers(endpoint client.Endpoint) (*Process, error) {
	return c.startControllers(endpoint, "--root-ca-file", c.pki.file("ca.crt"))
}

func (c *Cluster) startControllers(endpoint client.Endpoint, extraArgs ...string) (*Process, error) {
	const name = "controllers"
	kubeconfig, err := c.WriteKubeconfig(name, endpoint, ControllersToken)
	if err != nil {
		return nil, err
	}
	return c.spawn(command{name: name, binary: c.Program(name), args: append([]string{"--kubeconfig", kubeconfig}, extraArgs...)})
}

func (c *Cluster) startManager(endpoint client.Endpoint, token string, controllers []string, extraArgs ...string) (*Process, error) {
	const name = "kube-controller-manager"
	args := append([]string{"--controllers", strings.Join(controllers, ",")}, extraArgs...)
	return c.StartManagerBinary(name, c.Program(name), endpoint, token, args...)
}

// StartManagerBinary starts the kube-controller-manager at the given path. Managers that run at the same time need
// different names. The caller stops the process.
func (c *Cluster) StartManagerBinary(name, binary string, endpoint client.Endpoint, token string, extraArgs ...string) (*Process, error) {
	kubeconfig, err := c.WriteKubeconfig(name, endpoint, token)
	if err != nil {
		return nil, err
	}
	args := []string{
		"--kubeconfig", kubeconfig,
		"--leader-elect=false",
		"--secure-port", "0",
		"--service-account-private-key-file", c.pki.file("sa.key"), "--root-ca-file", c.pki.file("ca.crt"),
		// The default client rate limits would slow the tests down.
		"--kube-api-qps", "300", "--kube-api-burst", "600",
	}
	return c.spawn(command{name: name, binary: binary, args: append(args, extraArgs...)})
}
