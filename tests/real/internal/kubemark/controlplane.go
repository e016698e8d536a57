// The controllers, the outages of the apiserver, and its balancer.

package kubemark

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const (
	manager   = "kube-controller-manager"
	scheduler = "kube-scheduler"
)

// StartControllers starts kube-controller-manager and kube-scheduler, which read directly, and waits until they have synced. From
// then on, a node has 50 s for a heartbeat.
func (c *Cluster) StartControllers(ctx context.Context) error {
	began := time.Now()
	if err := c.startControllers(ctx); err != nil {
		return err
	}
	return c.Await(ctx, "the start of the controllers", func() error {
		const quietTime = 2 * time.Second
		entries, err := c.audit.Select(audit.Filter{AgentPrefix: manager, Verb: "watch", Since: began})
		if err != nil {
			return err
		}
		watchesPods := slices.ContainsFunc(entries, func(e audit.Entry) bool { return e.ObjectRef.Resource == "pods" })
		if !watchesPods || time.Since(entries[len(entries)-1].StageTime) < quietTime {
			return errors.New("they still open watches")
		}
		return nil
	})
}

func (c *Cluster) startControllers(ctx context.Context, flags ...string) error {
	return errors.Join(
		c.startController(ctx, scheduler, flags...),
		c.startController(ctx, manager, append(flags, "--use-service-account-credentials", "--flex-volume-plugin-dir", c.file("flex"),
			"--root-ca-file", c.Plane.PKIFile("ca.crt"), "--service-account-private-key-file", c.Plane.PKIFile("sa.key"))...),
	)
}

func (c *Cluster) startController(ctx context.Context, name string, flags ...string) error {
	kubeconfig, err := c.Plane.WriteCertificateKubeconfig(name, c.Plane.A.Direct(), cluster.ClientCertificate{Name: "system:" + name})
	if err != nil {
		return err
	}
	// The new process would wait for the lease of the last one to expire.
	err = c.Admin.CoordinationV1().Leases(metav1.NamespaceSystem).Delete(ctx, name, metav1.DeleteOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return err
	}
	// The lease is renewed at the usual rate, but lasts long enough for a machine with full cores.
	args := []string{"--kubeconfig", kubeconfig, "--secure-port=0", "--leader-elect-lease-duration=150s", "--leader-elect-renew-deadline=120s"}
	_, err = c.StartProcess(Controllers, name, exec.Command(c.Plane.Program(name), append(args, flags...)...))
	return err
}

// RestartAPIServer kills the apiserver, starts it again after the absence, and waits until it is ready.
func (c *Cluster) RestartAPIServer(ctx context.Context, absence time.Duration) error {
	c.processes.stop(APIServer, 0)
	wait.Sleep(ctx, absence)
	if err := c.Plane.A.Start(ctx); err != nil {
		return err
	}
	c.processes.add(APIServer, c.Plane.A.Process())
	return nil
}

// Outage is RestartAPIServer for a cluster with controllers. They start again with the apiserver, since real ones exit when they
// cannot renew their lease for 10 s.
func (c *Cluster) Outage(ctx context.Context, absence time.Duration) error {
	c.processes.stop(Controllers, 0)
	if err := c.RestartAPIServer(ctx, absence); err != nil {
		return err
	}
	return c.startControllers(ctx)
}

const balancerConfig = `global
  maxconn 8000
  nbthread 1
listen api
  bind %s
  timeout connect 2s
  timeout client 1h
  timeout server 1h
  option httpchk GET /readyz
  server apiserver %s check check-ssl verify none inter 2s fall 1 rise 1
`

// StartBalancer puts an HAProxy that checks /readyz before the apiserver, for all new connections of the nodes and of weir.
func (c *Cluster) StartBalancer() error {
	listen, config := hostPort(apiserverAddress, balancerPort), c.file("balancer.cfg")
	if err := os.WriteFile(config, fmt.Appendf(nil, balancerConfig, listen, c.Plane.A.Address()), 0o600); err != nil {
		return err
	}
	if _, err := c.StartProcess(Balancer, "balancer", exec.Command("haproxy", "-db", "-f", config)); err != nil {
		return err
	}
	return setRules("balancer", fmt.Sprintf("ip daddr != 127.0.0.1 tcp dport %d dnat to %s", cluster.APIServerPort, listen))
}
