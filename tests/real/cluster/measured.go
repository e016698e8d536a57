// Starting and inspecting weir for benchmarks.

package cluster

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"regexp"
	"strconv"

	"weir.dev/tests/real/client"
)

// StartMeasuredAs starts weir as one process if topology is empty, or as 4 shard nodes and a proxy if it is
// "processes".
func (c *Cluster) StartMeasuredAs(ctx context.Context, topology string, mirrors []string) (*Weir, error) {
	switch topology {
	case "":
		return c.StartMeasured(ctx, "weir", mirrors)
	case "processes":
		return c.StartAs(ctx, "weir", Topology{Shards: 4, Replicas: 1, Proxies: 1}, mirrors)
	}
	return nil, fmt.Errorf("the topology %q is neither empty nor processes", topology)
}

// StartWithH2C starts a single-process weir with an additional h2c listener, and returns that endpoint too.
func (c *Cluster) StartWithH2C(ctx context.Context, mirrors []string) (*Weir, client.Endpoint, error) {
	port, err := keptPort()
	if err != nil {
		return nil, client.Endpoint{}, err
	}
	weir, err := c.StartMeasured(ctx, "weir", mirrors, "--listen-h2c", address(port))
	return weir, client.Endpoint{URL: "http://" + address(port)}, err
}

// ServerCertificate returns the apiservers' serving certificate and key.
func (c *Cluster) ServerCertificate() (tls.Certificate, error) {
	return tls.LoadX509KeyPair(c.pki.file("server.crt"), c.pki.file("server.key"))
}

// PIDs returns the IDs of all weir processes.
func (w *Weir) PIDs() []int {
	if w.Fleet == nil {
		return []int{w.process.PID()}
	}
	var all []int
	for _, member := range w.Fleet.Members() {
		all = append(all, member.Process().PID())
	}
	return all
}

var reviewSeries = regexp.MustCompile(`(?m)^apiserver_request_total\{.*resource="\w*subject\w*reviews".*\} (\S+)$`)

// Reviews returns the number of access reviews the instance has served. It reads the metrics, because audit
// logging would make each review more expensive.
func (i *Instance) Reviews(ctx context.Context) (int, error) {
	admin := client.New(i.Direct(), AdminToken, "weir-suite/metrics")
	defer admin.Close()
	answer, err := admin.Write(ctx, http.MethodGet, "/metrics", nil)
	if err != nil {
		return 0, err
	}
	sum := 0
	for _, series := range reviewSeries.FindAllSubmatch(answer.Body, -1) {
		count, err := strconv.ParseFloat(string(series[1]), 64)
		if err != nil {
			return 0, err
		}
		sum += int(count)
	}
	return sum, nil
}
