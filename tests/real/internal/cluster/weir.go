// Starting the server under test.

package cluster

import (
	"bufio"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/modes"
)

// Weir is the server under test: weir, or the apiserver substituted for it.
type Weir struct {
	// Endpoints has one entry per proxy.
	Endpoints []client.Endpoint
	// Fleet is set for a multi-process weir.
	Fleet *Fleet
	// Plain is set if the server is an apiserver, in which case tests cannot assert the response source.
	Plain bool
	// Audit is the path of weir's audit log of the requests it served itself, or "".
	Audit string

	process *Process // nil if Plain or Fleet is set
	admin   string   // admin address, or ""
}

// serveConfig configures one `weir serve` process.
type serveConfig struct {
	name      string
	mirrors   []string
	upstreams []client.Endpoint
	admin     string // "" for none
	// kubeconfig holds weir's own credentials. If empty, WeirToken is used.
	kubeconfig string
	// certificate names a serving certificate in the cluster's PKI. If set, weir listens on all addresses.
	certificate string
	// arguments are extra flags.
	arguments []string
	binary    string // "" for WeirBinary
	unaudited bool
}

// minimalTopology is the topology of an additional weir: the fewest processes with both roles and more than one
// shard.
var minimalTopology = Topology{Shards: 2, Replicas: 1, Proxies: 1}

// TopologyFromEnv is the topology that WEIR_TOPOLOGY names: one process by default, or "processes".
func TopologyFromEnv() Topology {
	switch name := os.Getenv("WEIR_TOPOLOGY"); name {
	case "":
		return Topology{}
	case "processes":
		return Topology{Shards: modes.Pick(2, 4), Replicas: 2, Proxies: 2}
	default:
		panic(fmt.Sprintf(`WEIR_TOPOLOGY is %q, want "" or "processes"`, name))
	}
}

// readyLine is the prefix of the line that weir prints once it is listening and its mirrors are ready.
const readyLine = "ready: "

// weirStartTimeout is weir's startup timeout, including mirroring the seed objects.
const weirStartTimeout = 60 * time.Second

// StartWeir starts an additional weir in front of the same apiservers. The caller stops it. In plain mode all
// callers share the substitute apiserver.
func (c *Cluster) StartWeir(ctx context.Context, name string, mirrors []string) (*Weir, error) {
	topology := c.options.Topology
	if topology.Shards > 0 {
		topology = minimalTopology
	}
	return c.StartTopology(ctx, name, topology, mirrors)
}

// StartTopology is like StartWeir, with an explicit topology.
func (c *Cluster) StartTopology(ctx context.Context, name string, topology Topology, mirrors []string) (*Weir, error) {
	if c.options.Plain {
		return c.substitute()
	}
	if topology.Shards == 0 {
		port, err := stablePort()
		if err != nil {
			return nil, err
		}
		return c.startServe(ctx, serveConfig{name: name, mirrors: mirrors, upstreams: c.relayEndpoints(), admin: address(port)})
	}
	fleet, err := c.StartFleet(ctx, name, topology, mirrors)
	if err != nil {
		return nil, err
	}
	w := &Weir{Fleet: fleet}
	for _, proxy := range fleet.Proxies {
		w.Endpoints = append(w.Endpoints, proxy.Endpoint())
	}
	return w, nil
}

// StartWithKubeconfig starts a single-process weir that uses the credentials in kubeconfig.
func (c *Cluster) StartWithKubeconfig(ctx context.Context, name, kubeconfig string, mirrors []string) (*Weir, error) {
	return c.startServe(ctx, serveConfig{name: name, mirrors: mirrors, upstreams: c.relayEndpoints(), kubeconfig: kubeconfig})
}

// relayEndpoints returns the relay endpoints of the apiservers that weir reads from.
func (c *Cluster) relayEndpoints() []client.Endpoint {
	upstream := []client.Endpoint{c.A.Relayed()}
	if c.B != c.A {
		upstream = append(upstream, c.B.Relayed())
	}
	return upstream
}

// StartMeasured starts a single-process weir for benchmarks, with metrics enabled and optional extra flags.
// It bypasses the relays, which would distort the results.
func (c *Cluster) StartMeasured(ctx context.Context, name string, mirrors []string, arguments ...string) (*Weir, error) {
	return c.StartMeasuredAs(ctx, name, WeirToken, mirrors, arguments...)
}

// StartMeasuredAs is like StartMeasured, with token as weir's own credential.
func (c *Cluster) StartMeasuredAs(ctx context.Context, name, token string, mirrors []string, arguments ...string) (*Weir, error) {
	port, err := stablePort()
	if err != nil {
		return nil, err
	}
	direct := []client.Endpoint{c.A.Direct()}
	if c.B != c.A {
		direct = append(direct, c.B.Direct())
	}
	kubeconfig, err := c.WriteKubeconfig(name+"-upstream", direct[0], token)
	if err != nil {
		return nil, err
	}
	return c.startServe(ctx, serveConfig{
		name: name, mirrors: mirrors, upstreams: direct, admin: address(port), kubeconfig: kubeconfig, arguments: arguments,
	})
}

// StartOnAllAddresses starts a single-process weir that listens on all addresses with its own serving
// certificate, which Reissue replaces.
func (c *Cluster) StartOnAllAddresses(ctx context.Context, name string, mirrors []string) (*Weir, error) {
	if err := c.Reissue(name); err != nil {
		return nil, err
	}
	upstream := []client.Endpoint{c.A.Relayed(), c.B.Relayed()}
	return c.startServe(ctx, serveConfig{name: name, mirrors: mirrors, upstreams: upstream, certificate: name})
}

func (c *Cluster) startServe(ctx context.Context, s serveConfig) (*Weir, error) {
	kubeconfig := s.kubeconfig
	if kubeconfig == "" {
		var err error
		if kubeconfig, err = c.WriteKubeconfig(s.name+"-upstream", s.upstreams[0], WeirToken); err != nil {
			return nil, err
		}
	}
	written := c.file(s.name + "-clients.kubeconfig")
	args := []string{"serve", "--kubeconfig", kubeconfig, "--write-kubeconfig", written}
	var audit string
	if !s.unaudited {
		audit = c.file(s.name + "-weir.audit")
		args = append(args, "--audit-log-path", audit)
	}
	if s.certificate == "" {
		args = append(args, "--listen", "127.0.0.1:0")
	} else {
		file := c.pki.file(s.certificate)
		args = append(args, "--listen", "0.0.0.0:0", "--tls-cert-file", file+".crt", "--tls-private-key-file", file+".key")
	}
	args = append(args, c.pki.certificateArguments()...)
	if len(s.mirrors) > 0 {
		args = append(args, "--mirror", strings.Join(s.mirrors, ","))
	}
	for _, upstream := range s.upstreams {
		args = append(args, "--upstream", upstream.URL)
	}
	if s.admin != "" {
		args = append(args, "--admin", s.admin)
	}
	args = append(args, c.options.Arguments...)
	args = append(args, s.arguments...)
	reader, writer := io.Pipe()
	process, err := c.spawn(command{name: s.name, binary: cmp.Or(s.binary, WeirBinary()), stdout: writer, args: args})
	if err != nil {
		return nil, err
	}
	w := &Weir{process: process, admin: s.admin, Audit: audit}
	if err := awaitLine(ctx, process, reader); err != nil {
		process.Kill()
		return nil, fmt.Errorf("%s: %w\n%s", s.name, err, process.Tail())
	}
	endpoint, err := readEndpoint(written)
	if err != nil {
		process.Kill()
		return nil, err
	}
	if s.certificate != "" {
		endpoint.URL, endpoint.CA = strings.Replace(endpoint.URL, "0.0.0.0", "127.0.0.1", 1), c.pki.ca
	}
	endpoint.AccessLog = process.AccessLog()
	w.Endpoints = []client.Endpoint{endpoint}
	return w, nil
}

// substitute returns the apiserver substituted for weir, behind a fault-injecting proxy if Options.Fault is set.
func (c *Cluster) substitute() (*Weir, error) {
	endpoint := c.Gated.Relayed()
	if c.options.Fault != "" {
		var err error
		if endpoint, err = c.serveFault(c.options.Fault, endpoint); err != nil {
			return nil, err
		}
	}
	return &Weir{Endpoints: []client.Endpoint{endpoint}, Plain: true}, nil
}

// Relayed returns the endpoint of the instance's relay. Unlike Direct, it survives a restart of the instance.
func (i *Instance) Relayed() client.Endpoint {
	return client.Endpoint{Name: i.Name, URL: "https://" + i.Relay.Addr(), CA: i.cluster.pki.ca}
}

// Process returns the `weir serve` process, or nil for a fleet or a substitute apiserver.
func (w *Weir) Process() *Process { return w.process }

// Metrics scrapes a fleet's first proxy, or a single process that has an admin port.
func (w *Weir) Metrics(ctx context.Context) (Metrics, error) {
	if w.Fleet != nil {
		return w.Fleet.Proxies[0].Metrics(ctx)
	}
	return readMetrics(ctx, w.admin)
}

// Admins returns the admin port of each process.
func (w *Weir) Admins() []Admin {
	if w.Fleet == nil {
		return []Admin{Admin(w.admin)}
	}
	var admins []Admin
	for _, member := range w.Fleet.Members() {
		admins = append(admins, Admin(member.admin))
	}
	return admins
}

// Endpoint selects an endpoint round-robin.
func (w *Weir) Endpoint(turn int) client.Endpoint { return w.Endpoints[turn%len(w.Endpoints)] }

// Kill sends SIGKILL to all of weir's processes.
func (w *Weir) Kill() {
	if w.process != nil {
		w.process.Kill()
	}
	if w.Fleet != nil {
		w.Fleet.Close()
	}
}

func (w *Weir) close() {
	if w.process != nil {
		const grace = 5 * time.Second
		w.process.Shutdown(grace)
	}
	if w.Fleet != nil {
		w.Fleet.Close()
	}
}

// WeirCommand returns a command that runs a one-shot weir subcommand.
func (c *Cluster) WeirCommand(ctx context.Context, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, WeirBinary(), args...)
}

// PeerPlaintext is the entry of the environment with which shard nodes and proxies start without peer certificates. Unlike
// the flag, it also suits a released binary.
const PeerPlaintext = "WEIR_PEER_PLAINTEXT=true"

// WeirBinary is the binary under test: WEIR_BIN, or the last build of `make test-all`.
func WeirBinary() string {
	target := cmp.Or(os.Getenv("CARGO_TARGET_DIR"), filepath.Join(os.Getenv("HOME"), ".cache/weir-target"))
	return cmp.Or(os.Getenv("WEIR_BIN"), filepath.Join(target, "real/weir"))
}

// awaitLine waits for the ready line, then keeps draining stdout so that the process never blocks on it.
func awaitLine(ctx context.Context, process *Process, stdout io.Reader) error {
	ready := make(chan struct{})
	go func() {
		lines := bufio.NewScanner(stdout)
		seen := false
		for lines.Scan() {
			if !seen && strings.HasPrefix(lines.Text(), readyLine) {
				seen = true
				close(ready)
			}
		}
	}()
	select {
	case <-ready:
		return nil
	case <-process.Done():
		return errors.New("exited before it was ready")
	case <-time.After(weirStartTimeout):
		return fmt.Errorf("no line %q within %s", readyLine, weirStartTimeout)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// readEndpoint reads the server URL and CA from a kubeconfig.
func readEndpoint(path string) (client.Endpoint, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return client.Endpoint{}, err
	}
	var config struct {
		Clusters []struct {
			Cluster struct {
				Server string `json:"server"`
				Data   string `json:"certificate-authority-data"`
				File   string `json:"certificate-authority"`
			} `json:"cluster"`
		} `json:"clusters"`
	}
	if err := yaml.Unmarshal(raw, &config); err != nil {
		return client.Endpoint{}, err
	}
	if len(config.Clusters) == 0 {
		return client.Endpoint{}, fmt.Errorf("%s has no cluster entry", path)
	}
	found := config.Clusters[0].Cluster
	endpoint := client.Endpoint{Name: "weir", URL: strings.TrimSuffix(found.Server, "/")}
	if found.File != "" {
		endpoint.CA, err = os.ReadFile(found.File)
	} else {
		endpoint.CA, err = base64.StdEncoding.DecodeString(found.Data)
	}
	return endpoint, err
}
