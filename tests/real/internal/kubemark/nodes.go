// Starting the nodes and their forwarders.

package kubemark

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const (
	// sumsAddress is where cmd/hollow reports the EndpointSlices of its kube-proxies.
	sumsAddress = "127.0.0.1:9100"
	// CheckInterval is at least the time between two checks of a forwarder.
	CheckInterval = 20 * time.Second
)

// hollowPlan and hollowNode are the input of cmd/hollow, which explains their fields.
type hollowPlan struct {
	CA, Listen string
	Images     []string
	Spread     time.Duration
	Nodes      []hollowNode
}

type hollowNode struct {
	Name, Address, Dir, PodPrefix, Certificate, Key, KubeletServer, ProxyServer, ProxyToken string
}

func nodeName(number int) string { return fmt.Sprint("node-", number) }

// StartForwarders starts the forwarders of the installed weir one after another within the spread, so that their checks are out of
// step. The start of so many HAProxies takes seconds of CPU time, which a real cluster spreads over its machines.
func (c *Cluster) StartForwarders(ctx context.Context, spread time.Duration) error {
	if !c.UsesWeir(KubeProxy) {
		return nil
	}
	began := time.Now()
	for n := range c.Nodes {
		if err := c.startForwardersOf(n); err != nil {
			return err
		}
		wait.Sleep(ctx, time.Until(began.Add(spread*time.Duration(n+1)/time.Duration(c.Nodes))))
	}
	return ctx.Err()
}

// StartNodes starts the kubelets and kube-proxies one after another within the spread, and waits until they have synced their pods.
// Their forwarders must be running.
func (c *Cluster) StartNodes(ctx context.Context, spread time.Duration) error {
	began := time.Now()
	if err := c.startHollow(spread); err != nil {
		return err
	}
	wait.Sleep(ctx, spread)
	return c.Await(ctx, "the start of the nodes", func() error { return c.checkStarted(began) })
}

// startForwardersOf runs the chart's haproxy.cfg for a node: as the chart's DaemonSet does, and as the kubelet's static pod does.
func (c *Cluster) startForwardersOf(node int) error {
	start := func(port int, variables ...string) error {
		address := nodeAddress(node)
		command := exec.Command("haproxy", "-db", "-f", filepath.Join(c.checkout, "deploy/chart/files/haproxy.cfg"))
		command.Env = append(variables, "LISTEN="+hostPort(address, port), "WEIR="+hostPort(address, weirPort),
			"APISERVER="+hostPort(address, cluster.APIServerPort), "WEIR_CA="+c.Plane.PKIFile("ca.crt"))
		_, err := c.StartProcess(Forwarders, "forwarders", command)
		return err
	}
	var errs []error
	if c.UsesWeir(KubeProxy) {
		errs = append(errs, start(proxyForwarderPort, "CLIENTS=tokens"))
	}
	if c.UsesWeir(Kubelet) {
		errs = append(errs, start(kubeletForwarderPort))
	}
	return errors.Join(errs...)
}

// UsesWeir reports whether the setup puts a forwarder before the program.
func (c *Cluster) UsesWeir(program Caller) bool {
	return c.Setup != Direct && !c.Setup.LeavesNodes && (program == KubeProxy || !c.Setup.IsManaged && c.Setup.AgentPreload == "")
}

// AgentEndpoint returns the server of an agent on the node: the forwarder of kube-proxy, or the apiserver if weir is not installed.
func (c *Cluster) AgentEndpoint(node int) client.Endpoint {
	port := cluster.APIServerPort
	if c.UsesWeir(KubeProxy) {
		port = proxyForwarderPort
	}
	url := "https://" + hostPort(nodeAddress(node), port)
	return client.Endpoint{Name: nodeName(node), URL: url, CA: c.Plane.ServerCA(), ServerName: "kubernetes.default.svc"}
}

func (c *Cluster) startHollow(spread time.Duration) error {
	plan := hollowPlan{CA: c.Plane.PKIFile("ca.crt"), Listen: sumsAddress, Images: []string{image}, Spread: spread}
	for n := range c.Nodes {
		node, err := c.planNode(n)
		if err != nil {
			return err
		}
		plan.Nodes = append(plan.Nodes, node)
	}
	text, err := json.Marshal(plan)
	if err != nil {
		return err
	}
	if err := os.WriteFile(c.file("hollow.json"), text, 0o600); err != nil {
		return err
	}
	requests, err := os.OpenFile(c.requests.path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer requests.Close()
	command := exec.Command(c.Plane.Program("hollow"), c.file("hollow.json"))
	// One thread and few collections leave most of the machine to the servers.
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "TMPDIR=" + c.Plane.Dir, "GOMAXPROCS=1", "GOGC=300"}
	command.Stdout = requests
	_, err = c.StartProcess(Nodes, "hollow", command)
	return err
}

func (c *Cluster) planNode(number int) (hollowNode, error) {
	name, address := nodeName(number), nodeAddress(number)
	server := func(program Caller, forwarderPort int) string {
		if c.UsesWeir(program) {
			return "https://" + hostPort(address, forwarderPort)
		}
		return "https://" + hostPort(address, cluster.APIServerPort)
	}
	certificate, key, err := c.Plane.WriteCertificate(name, cluster.ClientCertificate{Name: "system:node:" + name, Groups: []string{"system:nodes"}})
	return hollowNode{
		Name: name, Address: address, Dir: filepath.Join(nodesDir, name), PodPrefix: fmt.Sprintf("10.%d.%d.", 128+number/250, number%250),
		Certificate: certificate, Key: key, ProxyToken: c.proxyTokens[name],
		KubeletServer: server(Kubelet, kubeletForwarderPort), ProxyServer: server(KubeProxy, proxyForwarderPort),
	}, err
}

// startingWork matches the requests of a node that has not yet synced its pods.
var startingWork = regexp.MustCompile(`/pods/|/token|/events|sendInitialEvents`)

// checkStarted fails until each program of each node watches its main resource and has become quiet. Then it sets Watches.
func (c *Cluster) checkStarted(since time.Time) error {
	const quietTime = 3 * time.Second
	requests, err := c.requests.since(since)
	if err != nil {
		return err
	}
	if got, want := len(mainWatches(requests)), c.Nodes+len(c.proxyTokens); got < want {
		return fmt.Errorf("%d of %d kubelets and kube-proxies watch", got, want)
	}
	isRecentWork := func(r NodeRequest) bool {
		return time.Since(r.Start.Add(r.Wait)) < quietTime && startingWork.MatchString(r.URI)
	}
	if n := slices.IndexFunc(requests, isRecentWork); n >= 0 {
		return fmt.Errorf("%s still asks for %s", requests[n].Node, requests[n].URI)
	}
	c.Watches = countInformers(requests)
	return nil
}
