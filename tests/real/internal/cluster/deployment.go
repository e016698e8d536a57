// weir deployments with stable addresses.

package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// Deployment describes a weir whose processes keep their addresses across restarts.
type Deployment struct {
	// Name prefixes the log files and certificates.
	Name string
	// Topology is the zero value for `weir serve`, which is then the fleet's only proxy.
	Topology Topology
	// Kubeconfig is the path of weir's own credentials.
	Kubeconfig string
	// HasOneAddress leaves out --upstream, so that weir knows only the server in Kubeconfig, such as a load balancer.
	HasOneAddress bool
	// Mirrors are loaded at the start.
	Mirrors []string
	// Arguments are added to the command line of every process, shard nodes included.
	Arguments []string
}

// Deploy starts the processes and returns without waiting for readiness. The caller closes the fleet.
func (c *Cluster) Deploy(ctx context.Context, d Deployment) (*Fleet, error) {
	f := &Fleet{name: d.Name, cluster: c, topology: d.Topology, mirrors: d.Mirrors, hasOneAddress: d.HasOneAddress}
	if err := f.deploy(ctx, d); err != nil {
		f.Close()
		return nil, fmt.Errorf("%s: %w", d.Name, err)
	}
	return f, nil
}

func (f *Fleet) deploy(ctx context.Context, d Deployment) error {
	arguments := f.arguments
	if d.Topology.Shards == 0 {
		arguments = f.serveArguments
		f.Proxies = []*Member{{Name: "serve", Proxy: true}}
		if err := f.add(f.Proxies[0]); err != nil {
			return err
		}
	} else if err := f.prepare(ctx); err != nil {
		return err
	}
	f.upstream = d.Kubeconfig
	for _, member := range f.Members() {
		member.args = slices.Concat(arguments(member), d.Arguments)
		if err := member.Start(); err != nil {
			return err
		}
	}
	return nil
}

func (f *Fleet) serveArguments(m *Member) []string {
	file := f.cluster.pki.file
	args := []string{
		"serve", "--listen", m.listen, "--admin", m.admin, "--kubeconfig", f.upstream,
		"--tls-cert-file", file("server.crt"), "--tls-private-key-file", file("server.key"),
		"--drain", fleetDrain.String(),
	}
	args = append(args, f.upstreamArguments()...)
	if len(f.mirrors) > 0 {
		args = append(args, "--mirror", strings.Join(f.mirrors, ","))
	}
	return append(args, f.cluster.options.Arguments...)
}

// Replace shuts down both proxies and starts this one on the address of the old one, so that the old one's clients reach it.
func (m *Member) Replace(old *Member) error {
	if err := m.Terminate(); err != nil {
		return err
	}
	if err := old.Terminate(); err != nil {
		return err
	}
	m.listen = old.listen
	m.args[slices.Index(m.args, "--listen")+1] = m.listen
	return m.Start()
}
