// Starting the upstream, and weir in front of it.

package fakeupstream

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"slices"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// WithWeir calls run with a new weir in front of the upstream, once its mirrors are ready.
func WithWeir(ctx context.Context, upstream http.Handler, topology cluster.Topology, mirrors []string, run func(*cluster.Fleet) error) error {
	c, err := cluster.WithoutControlPlane()
	if err != nil {
		return err
	}
	defer c.Close()
	certificate, err := c.ServerCertificate()
	if err != nil {
		return err
	}
	server := httptest.NewUnstartedServer(upstream)
	server.EnableHTTP2, server.TLS = true, &tls.Config{Certificates: []tls.Certificate{certificate}}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	kubeconfig, err := c.WriteKubeconfig("generated", client.Endpoint{URL: server.URL, CA: c.ServerCA()}, cluster.WeirToken)
	if err != nil {
		return err
	}
	// The authorizer is local, so that no read waits for an access review.
	arguments := []string{"--upstream-authorizers", "RBAC", "--goaway-chance", "0"}
	deployment := cluster.Deployment{Name: "weir", Topology: topology, Kubeconfig: kubeconfig, HasOneAddress: true, Mirrors: mirrors}
	if topology.Shards == 0 {
		deployment.Arguments = slices.Concat(arguments, topology.Arguments, topology.ProxyArguments)
	} else {
		deployment.Topology.ProxyArguments = append(arguments, topology.ProxyArguments...)
	}
	fleet, err := c.Deploy(ctx, deployment)
	if err != nil {
		return err
	}
	defer fleet.Close()
	if err := fleet.AwaitReady(ctx); err != nil {
		return err
	}
	return run(fleet)
}
