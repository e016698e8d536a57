// Multi-process weir deployments.

package cluster

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// Topology describes weir's processes. The zero value is a single `weir serve`.
type Topology struct {
	Shards, Replicas, Proxies int
	// Relays puts a relay in front of each node and makes the apiservers' relays identify their clients, so
	// that faults can be injected between any two processes.
	Relays bool
	// KnowsNode reports whether observer is configured with node's address. If nil, every process gets all nodes.
	KnowsNode func(observer, node *Member) bool
	// Arguments are extra flags for every process, and ProxyArguments for the proxies.
	Arguments, ProxyArguments []string
	// Placements moves the members that it names. A member with its own addresses gets no relay.
	Placements map[string]Placement
	// StartTimeout replaces the usual wait for readiness.
	StartTimeout time.Duration

	binary string // "" for WeirBinary
	// isMeasured leaves --local-replica-memory to ProxyArguments or weir's default, whatever the test mode.
	isMeasured bool
}

// Placement is where a member runs.
type Placement struct {
	// Launcher is a command that replaces itself with the member's command line, such as nsenter.
	Launcher []string
	// Listen and Admin are the member's addresses, with ports.
	Listen, Admin string
}

// Processes returns the total number of shard nodes and proxies.
func (t Topology) Processes() int { return t.Shards*t.Replicas + t.Proxies }

// Fleet is a multi-process weir deployment.
type Fleet struct {
	Nodes   []*Member // by shard, then by replica
	Proxies []*Member

	name     string
	cluster  *Cluster
	topology Topology
	mirrors  []string
	upstream string // kubeconfig
	// hasOneAddress leaves out --upstream.
	hasOneAddress bool
}

// fleetDrain is every proxy's drain period. It is short because each test that stops a proxy waits for it.
const fleetDrain = 3 * time.Second

// StartFleet starts a multi-process weir in front of the cluster's apiservers and waits until every process
// is ready. The caller closes the fleet.
func (c *Cluster) StartFleet(ctx context.Context, name string, topology Topology, mirrors []string) (*Fleet, error) {
	upstream, err := c.WriteKubeconfig(name+"-upstream", c.A.Relayed(), WeirToken)
	if err != nil {
		return nil, err
	}
	f := &Fleet{name: name, cluster: c, topology: topology, mirrors: mirrors, upstream: upstream}
	if err := f.prepare(ctx); err != nil {
		f.Close()
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	for _, member := range f.Members() {
		if err := member.Start(); err != nil {
			f.Close()
			return nil, err
		}
	}
	if err := f.AwaitReady(ctx); err != nil {
		f.Close()
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return f, nil
}

// prepare creates the certificates, members and relays, and then the command lines that refer to them.
func (f *Fleet) prepare(ctx context.Context) error {
	certs := exec.CommandContext(ctx, WeirBinary(), "certs", "--out", f.certificate(""), "--shards", fmt.Sprint(f.topology.Shards))
	if out, err := certs.CombinedOutput(); err != nil {
		return fmt.Errorf("weir certs: %w\n%s", err, out)
	}
	for shard := range f.topology.Shards {
		for replica := range f.topology.Replicas {
			node := &Member{Name: fmt.Sprintf("node-%d-%d", shard, replica), Shard: shard}
			if err := f.add(node); err != nil {
				return err
			}
			f.Nodes = append(f.Nodes, node)
		}
	}
	for number := range f.topology.Proxies {
		proxy := &Member{Name: fmt.Sprintf("proxy-%d", number), Proxy: true}
		if err := f.add(proxy); err != nil {
			return err
		}
		f.Proxies = append(f.Proxies, proxy)
	}
	if f.topology.Relays {
		for _, instance := range f.cluster.Instances {
			instance.Relay.Identify(f.owner)
		}
	}
	for _, member := range f.Members() {
		member.args = f.arguments(member)
	}
	return nil
}

func (f *Fleet) add(m *Member) error {
	m.fleet = f
	if placement := f.topology.Placements[m.Name]; placement.Listen != "" {
		m.listen, m.admin = placement.Listen, placement.Admin
		return nil
	}
	for _, field := range []*string{&m.listen, &m.admin} {
		port, err := stablePort()
		if err != nil {
			return err
		}
		*field = address(port)
	}
	if m.Proxy || !f.topology.Relays {
		return nil
	}
	port, err := stablePort()
	if err != nil {
		return err
	}
	if m.relay, err = listenRelay(address(port), f.owner); err == nil {
		m.relay.SetTarget(m.listen)
	}
	return err
}

// owner names the member at the other end of a connection.
func (f *Fleet) owner(connection net.Conn) string {
	processes := map[string]int{}
	for _, member := range f.Members() {
		if process := member.Process(); process != nil {
			processes[member.Name] = process.PID()
		}
	}
	return owner(connection, processes)
}

func (f *Fleet) certificate(name string) string {
	return filepath.Join(f.cluster.file(f.name+"-certs"), name)
}

func (f *Fleet) arguments(m *Member) []string {
	role, identity := "proxy", "proxy"
	if !m.Proxy {
		role, identity = "shard", fmt.Sprintf("shard-%d", m.Shard)
	}
	args := []string{role, "--listen", m.listen, "--admin", m.admin,
		"--peer-ca", f.certificate("ca.crt"),
		"--peer-cert", f.certificate(identity + ".crt"), "--peer-key", f.certificate(identity + ".key"),
		"--kubeconfig", f.upstream,
	}
	args = append(args, f.upstreamArguments()...)
	if len(f.mirrors) > 0 {
		args = append(args, "--mirror", strings.Join(f.mirrors, ","))
	}
	if m.Proxy {
		// A self-signed certificate would change on every restart.
		args = append(args, "--tls-cert-file", f.cluster.pki.file("server.crt"), "--tls-private-key-file", f.cluster.pki.file("server.key"),
			"--drain", fleetDrain.String())
		args = append(args, f.cluster.pki.certificateArguments()...)
		args = append(args, f.cluster.options.Arguments...)
		args = append(args, f.topology.ProxyArguments...)
		args = append(args, f.replicaArguments(m)...)
	} else {
		args = append(args, "--shard", f.shardFlag(m), "--advertise", m.advertised())
	}
	for _, node := range f.Nodes {
		if f.topology.KnowsNode == nil || f.topology.KnowsNode(m, node) {
			args = append(args, "--node", f.shardFlag(node)+"="+node.advertised())
		}
	}
	return append(args, f.topology.Arguments...)
}

// upstreamArguments names each apiserver's relay.
func (f *Fleet) upstreamArguments() []string {
	if f.hasOneAddress {
		return nil
	}
	var args []string
	for _, upstream := range f.cluster.relayEndpoints() {
		args = append(args, "--upstream", upstream.URL)
	}
	return args
}

// shardFlag formats a node's shard as INDEX/COUNT for the command line.
func (f *Fleet) shardFlag(node *Member) string {
	return fmt.Sprintf("%d/%d", node.Shard, f.topology.Shards)
}

// Members are all processes, nodes first.
func (f *Fleet) Members() []*Member { return slices.Concat(f.Nodes, f.Proxies) }

// Node is one replica of one shard.
func (f *Fleet) Node(shard, replica int) *Member { return f.Nodes[shard*f.topology.Replicas+replica] }

// Replicas are all nodes of a shard.
func (f *Fleet) Replicas(shard int) []*Member {
	return f.Nodes[shard*f.topology.Replicas : (shard+1)*f.topology.Replicas]
}

// AwaitReady waits until every process is ready.
func (f *Fleet) AwaitReady(ctx context.Context) error {
	group, sub := errgroup.WithContext(ctx)
	for _, member := range f.Members() {
		group.Go(func() error { return member.AwaitReady(sub, cmp.Or(f.topology.StartTimeout, weirStartTimeout)) })
	}
	return group.Wait()
}

// Kill sends SIGKILL to all processes concurrently and waits for them to exit.
func (f *Fleet) Kill() {
	var group errgroup.Group
	for _, member := range f.Members() {
		group.Go(func() error {
			member.Kill()
			return nil
		})
	}
	_ = group.Wait() // the goroutines always return nil
}

// Close kills all processes and closes the relays.
func (f *Fleet) Close() {
	f.Kill()
	for _, node := range f.Nodes {
		if node.relay != nil {
			node.relay.Close()
		}
	}
}
