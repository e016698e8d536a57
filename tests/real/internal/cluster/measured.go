// Starting and inspecting weir for benchmarks.

package cluster

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strconv"

	"weir.dev/tests/real/internal/client"
)

// StartMeasuredTopology starts weir as one process if topology is empty, or as 4 shard nodes and a proxy if it is
// "processes".
func (c *Cluster) StartMeasuredTopology(ctx context.Context, topology string, mirrors []string) (*Weir, error) {
	switch topology {
	case "":
		return c.StartMeasured(ctx, "weir", mirrors)
	case "processes":
		return c.StartTopology(ctx, "weir", Topology{Shards: 4, Replicas: 1, Proxies: 1, isMeasured: true}, mirrors)
	}
	return nil, fmt.Errorf("the topology %q is neither empty nor processes", topology)
}

// StartMeasuredFleet is StartTopology with weir's default for local replicas, whatever the test mode.
func (c *Cluster) StartMeasuredFleet(ctx context.Context, topology Topology) (*Weir, error) {
	topology.isMeasured = true
	return c.StartTopology(ctx, "weir", topology, nil)
}

// Variant is one of several weirs that a benchmark compares.
type Variant struct {
	// Binary is "" for the binary under test.
	Binary string
	// Shards is the number of shard nodes behind one proxy, or 0 for one `weir serve`.
	Shards int
	// Arguments are extra flags for `weir serve` or the proxy.
	Arguments []string
}

// StartVariant starts a weir that reads through the apiservers' relays, has an admin port, and writes no audit log.
func (c *Cluster) StartVariant(ctx context.Context, name string, v Variant, mirrors []string) (*Weir, error) {
	if v.Shards > 0 {
		topology := Topology{Shards: v.Shards, Replicas: 1, Proxies: 1, binary: v.Binary, ProxyArguments: v.Arguments, isMeasured: true}
		return c.StartTopology(ctx, name, topology, mirrors)
	}
	port, err := stablePort()
	if err != nil {
		return nil, err
	}
	return c.startServe(ctx, serveConfig{
		name: name, mirrors: mirrors, upstreams: c.relayEndpoints(), admin: address(port),
		arguments: v.Arguments, binary: v.Binary, unaudited: true,
	})
}

// StartMeasuredAt starts a single-process weir for benchmarks that reads from one instance, as the token's user.
func (c *Cluster) StartMeasuredAt(ctx context.Context, name string, instance *Instance, token string, mirrors []string, arguments ...string) (*Weir, error) {
	port, err := stablePort()
	if err != nil {
		return nil, err
	}
	kubeconfig, err := c.WriteKubeconfig(name+"-upstream", instance.Direct(), token)
	if err != nil {
		return nil, err
	}
	upstreams := []client.Endpoint{instance.Direct()}
	return c.startServe(ctx, serveConfig{
		name: name, mirrors: mirrors, upstreams: upstreams, admin: address(port), kubeconfig: kubeconfig, arguments: arguments,
	})
}

// ServerCertificate returns the apiservers' serving certificate and key.
func (c *Cluster) ServerCertificate() (tls.Certificate, error) {
	return tls.LoadX509KeyPair(c.pki.file("server.crt"), c.pki.file("server.key"))
}

// ServerCA returns the issuer of ServerCertificate, in PEM.
func (c *Cluster) ServerCA() []byte { return c.pki.ca }

func (w *Weir) processes() []*Process {
	if w.Fleet == nil {
		return []*Process{w.process}
	}
	var all []*Process
	for _, member := range w.Fleet.Members() {
		all = append(all, member.Process())
	}
	return all
}

// PIDs returns the IDs of all weir processes.
func (w *Weir) PIDs() []int {
	var all []int
	for _, process := range w.processes() {
		all = append(all, process.PID())
	}
	return all
}

// Shutdown stops weir without a drain, and waits until it has exited.
func (w *Weir) Shutdown() {
	for _, process := range w.processes() {
		// The second signal ends the drain that the first begins.
		_, _ = process.Signal(os.Interrupt), process.terminate() // fail only if the process has exited
	}
	for _, process := range w.processes() {
		if err := process.awaitExit(drainTimeout); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
	}
	w.close()
}

// AddInstance starts another apiserver on the same etcd, with extra flags. No weir reads from it.
func (c *Cluster) AddInstance(ctx context.Context, name string, flags ...string) (*Instance, error) {
	instance, err := c.newInstance(name, flags...)
	if err != nil {
		return nil, err
	}
	c.Instances = append(c.Instances, instance)
	return instance, instance.Start(ctx)
}

// Metrics scrapes the instance.
func (i *Instance) Metrics(ctx context.Context) (Metrics, error) {
	body, err := i.getAsAdmin(ctx, "/metrics")
	if err != nil {
		return nil, err
	}
	return parseMetrics(bytes.NewReader(body))
}

// CollectGarbage makes the instance run a garbage collection, and waits for its end.
func (i *Instance) CollectGarbage(ctx context.Context) error {
	_, err := i.getAsAdmin(ctx, "/debug/pprof/heap?gc=1")
	return err
}

func (i *Instance) getAsAdmin(ctx context.Context, path string) ([]byte, error) {
	admin := client.New(i.Direct(), AdminToken, "weir-suite/metrics")
	defer admin.Close()
	response, err := admin.Write(ctx, http.MethodGet, path, nil)
	return response.Body, err
}

// RequestCount returns the number of requests that the instance has served, summed over the series of
// apiserver_request_total whose labels match a regular expression. Unlike the audit log, the metric does not
// make requests more expensive.
func (i *Instance) RequestCount(ctx context.Context, labels string) (int, error) {
	body, err := i.getAsAdmin(ctx, "/metrics")
	if err != nil {
		return 0, err
	}
	sum := 0
	for _, series := range regexp.MustCompile(`(?m)^apiserver_request_total\{.*`+labels+`.*\} (\S+)$`).FindAllSubmatch(body, -1) {
		count, err := strconv.ParseFloat(string(series[1]), 64)
		if err != nil {
			return 0, err
		}
		sum += int(count)
	}
	return sum, nil
}

// Reviews returns the number of access reviews that the instances have served.
func Reviews(ctx context.Context, instances ...*Instance) (int, error) {
	sum := 0
	for _, instance := range instances {
		count, err := instance.RequestCount(ctx, `resource="\w*subject\w*reviews"`)
		if err != nil {
			return 0, err
		}
		sum += count
	}
	return sum, nil
}
