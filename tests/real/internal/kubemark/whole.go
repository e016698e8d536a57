// Package kubemark runs a whole cluster of Kubernetes' own code: etcd, one apiserver, the controllers, the scheduler, and the kubelets
// and kube-proxies of cmd/hollow. The nodes read directly, or from weir through the chart's forwarder. The tests of whole/ and
// `make bench-cluster` use it. A program calls Isolate first, and has one cluster at a time.
package kubemark

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// Shape is the size of a cluster. Each node also has the pods of two DaemonSets.
type Shape struct {
	Nodes int
	// Apps is the number of Deployments. Each has a Service, a service account, a config map, a Secret, and Replicas pods.
	Apps, Replicas int
}

// Cluster is a control plane with its nodes. Its methods are not for concurrent use.
type Cluster struct {
	Shape
	Plane *cluster.Cluster
	// Admin reaches the apiserver directly. The audit log leaves out its requests.
	Admin *kubernetes.Clientset
	// Setup is the one that InstallWeir has installed.
	Setup Setup
	// Watches is the number of the nodes' open watches after their last start.
	Watches int

	checkout    string
	audit       *audit.Log
	requests    requestLog
	processes   processTable
	weirs       []weirPod         // the endpoints of weir's Service
	weirsSoFar  int               // numbers the addresses of weir's pods
	proxyTokens map[string]string // by node
	services    int               // that AddServices has made
}

// auditRules leave out the requests of the apiserver itself, and those with which this package drives and observes the cluster.
const auditRules = `{"level":"None","users":["system:apiserver","admin"]},{"level":"Metadata"}`

// patience ends the wait for something that must happen. client-go alone can back off for a minute.
const patience = 3 * time.Minute

// Start starts a control plane, and fills it with nodes and running pods. It returns with only etcd and the apiserver running.
// weir will have its default timeouts and limits.
func Start(ctx context.Context, shape Shape) (*Cluster, error) {
	c, err := StartEmpty(ctx, shape.Nodes)
	if err != nil {
		return nil, err
	}
	c.Shape = shape
	if err := errors.Join(c.fill(ctx), c.Stop()); err != nil {
		c.Close()
		return nil, fmt.Errorf("fill the cluster: %w", err)
	}
	return c, nil
}

// StartEmpty starts etcd and the apiserver. The nodes have only their addresses, at which they can run forwarders.
func StartEmpty(ctx context.Context, nodes int) (*Cluster, error) {
	root, err := cluster.Root()
	if err != nil {
		return nil, err
	}
	plane, err := cluster.Start(ctx, cluster.Options{
		HasNodes: true, SingleAPIServer: true, Unseeded: true, NoWeir: true, DefaultHistory: true, OwnCPUShares: true,
		Flags: []string{"--advertise-address", apiserverAddress}, Addresses: []net.IP{net.ParseIP(apiserverAddress)}, AuditRules: auditRules,
	})
	if err != nil {
		return nil, err
	}
	c := &Cluster{Shape: Shape{Nodes: nodes}, Plane: plane, checkout: filepath.Join(root, "../.."), audit: audit.NewLog(plane.A)}
	c.requests.path = c.file("requests.tsv")
	c.processes.add(Etcd, plane.Etcd())
	c.processes.add(APIServer, plane.A.Process())
	if err := c.prepare(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (c *Cluster) prepare(ctx context.Context) (err error) {
	endpoint := c.Plane.A.Direct()
	c.Admin, err = kubernetes.NewForConfig(&rest.Config{
		Host: endpoint.URL, TLSClientConfig: rest.TLSClientConfig{CAData: endpoint.CA}, BearerToken: cluster.AdminToken, QPS: -1,
		ContentConfig: rest.ContentConfig{ContentType: runtime.ContentTypeProtobuf}, WarningHandler: rest.NoWarnings{},
	})
	if err != nil {
		return err
	}
	return errors.Join(c.addNodeAddresses(), resetRules(), c.createWeirAccount(ctx), os.WriteFile(c.requests.path, nil, 0o600))
}

// StopControllersAndNodes leaves weir and the forwarders running.
func (c *Cluster) StopControllersAndNodes() {
	c.processes.stop(Controllers, 0)
	c.processes.stop(Nodes, wait.Timeout)
}

// Stop stops everything but etcd and the apiserver, and ends every fault of the network. The nodes keep their containers.
func (c *Cluster) Stop() error {
	c.StopControllersAndNodes()
	for _, role := range []Role{Listeners, Forwarders, Weir, Balancer} {
		c.processes.stop(role, 0)
	}
	c.Setup, c.weirs = Direct, nil
	return resetRules()
}

// Close stops every process and, unless WEIR_KEEP is set, removes the logs.
func (c *Cluster) Close() {
	for role := range c.processes.running {
		c.processes.stop(role, 0)
	}
	c.Plane.Close()
	os.RemoveAll(nodesDir)
}

func (c *Cluster) file(name string) string { return filepath.Join(c.Plane.Dir, name) }

// Await retries attempt until it succeeds. It gives up after three minutes, or if a process of the cluster has exited. It pauses
// for longer than package wait does, since the attempts must add little to the load that is measured.
func (c *Cluster) Await(ctx context.Context, description string, attempt func() error) error {
	const pause = 500 * time.Millisecond
	for deadline := time.Now().Add(patience); ctx.Err() == nil; wait.Sleep(ctx, pause) {
		if err := c.processes.checkRunning(); err != nil {
			return err
		}
		err := attempt()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%s: timed out after %s: %w", description, patience, err)
		}
	}
	return ctx.Err()
}
