// weir's processes behind their Service.

package kubemark

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// Setup is a way to install weir.
type Setup struct {
	// Servers is the number of `weir serve` processes, or of proxies. With none, the nodes read directly.
	Servers int
	// Shards is 0 for `weir serve`. Each shard has two nodes.
	Shards int
	// IsManaged follows deploy/examples/managed.yaml: only kube-proxies use weir, which has no local authorization. Otherwise
	// kubelets use it too, as with kubeadm.yaml, and Secrets are mirrored.
	IsManaged bool
	// LeavesNodes leaves the kube-proxies of a managed cluster direct too, so that weir has only the clients of Endpoint.
	LeavesNodes bool
	// AgentPreload is the --preload for node agents, which then are the only clients. Each has its node's forwarder of kube-proxy.
	AgentPreload string
	// CertificateLifetime is that of the first front-proxy certificate, or 0 for a day.
	CertificateLifetime time.Duration
}

// The setups of the guides.
var (
	Direct  = Setup{}
	Kubeadm = Setup{Servers: 2}
	Managed = Setup{Servers: 3, IsManaged: true}
	Runners = Setup{Servers: 3, IsManaged: true, LeavesNodes: true}
	Sharded = Setup{Servers: 1, Shards: 2}
)

const (
	shardReplicas = 2
	// The chart's FlowSchema names this service account.
	weirNamespace, weirAccount = "weir", "weir-shard"
	// serviceLag is the time for which a killed process stays in its Service.
	serviceLag = 2 * time.Second
)

// Processes returns the number of all of weir's processes.
func (s Setup) Processes() int { return s.Servers + s.Shards*shardReplicas }

type weirPod struct {
	address string
	process *cluster.Process
}

// Endpoint returns weir's Service, or the apiserver if weir is not installed.
func (c *Cluster) Endpoint() client.Endpoint {
	if c.Setup == Direct {
		return c.Plane.A.Direct()
	}
	return client.Endpoint{Name: "weir", URL: "https://" + hostPort(apiserverAddress, weirPort), CA: c.Plane.ServerCA()}
}

// InstallWeir starts weir in a stopped cluster, and waits until it is ready. The nodes use it from their next start.
func (c *Cluster) InstallWeir(ctx context.Context, setup Setup) error {
	if c.Setup = setup; setup == Direct {
		return nil
	}
	if err := c.authorizeWeir(ctx); err != nil {
		return err
	}
	if err := c.IssueFrontProxyCertificate(setup.CertificateLifetime); err != nil {
		return err
	}
	for n := range setup.Shards * shardReplicas {
		args := append(c.commonArguments(), "--shard", c.shardOf(n), "--listen", shardAddress(n))
		if _, err := c.StartProcess(Weir, fmt.Sprint("weir-shard-", n), weirCommand(append([]string{"shard"}, args...))); err != nil {
			return err
		}
	}
	return c.StartWeirs(ctx)
}

func (c *Cluster) createWeirAccount(ctx context.Context) error {
	core := c.Admin.CoreV1()
	return errors.Join(
		create(ctx, core.Namespaces().Create, &corev1.Namespace{ObjectMeta: named(weirNamespace)}),
		create(ctx, core.ServiceAccounts(weirNamespace).Create, &corev1.ServiceAccount{ObjectMeta: named(weirAccount)}),
	)
}

// authorizeWeir applies weir's roles and FlowSchema, and writes its kubeconfig.
func (c *Cluster) authorizeWeir(ctx context.Context) error {
	admin, err := c.Plane.WriteKubeconfig("admin", c.Plane.A.Direct(), cluster.AdminToken)
	if err != nil {
		return err
	}
	const account = weirNamespace + ":" + weirAccount
	scope := "--mirror=secrets"
	if c.Setup.IsManaged {
		scope = "--tokens-only"
	}
	args := []string{"rbac", "--built-in", "--local-authorization", scope, "--kubeconfig", admin, "--service-account", account, "--proxy-service-account", account}
	for value := range strings.FieldsFuncSeq(c.Setup.AgentPreload, func(r rune) bool { return r == ',' }) {
		resource, _, _ := strings.Cut(value, ":")
		args = append(args, "--mirror="+resource)
	}
	rbac := c.Plane.WeirCommand(ctx, args...)
	var warnings strings.Builder
	rbac.Stderr = &warnings
	roles, err := rbac.Output()
	if err != nil {
		return fmt.Errorf("weir rbac: %w\n%s", err, &warnings)
	}
	schema := filepath.Join(c.checkout, "deploy/kubernetes/flowschema.yaml")
	if err := pipe(string(roles), c.Plane.Kubectl(ctx, admin, "apply", "--server-side", "--validate=false", "-f", "-", "-f", schema)); err != nil {
		return err
	}
	token, err := c.token(ctx, weirNamespace, weirAccount, nil)
	if err != nil {
		return err
	}
	upstream := client.Endpoint{URL: "https://" + hostPort(apiserverAddress, cluster.APIServerPort), CA: c.Plane.ServerCA()}
	_, err = c.Plane.WriteKubeconfig("weir", upstream, token)
	return err
}

// IssueFrontProxyCertificate writes or replaces the files of weir's front-proxy certificate.
func (c *Cluster) IssueFrontProxyCertificate(lifetime time.Duration) error {
	_, _, err := c.Plane.WriteCertificate("front-proxy", cluster.ClientCertificate{Name: "proxy", Issuer: cluster.FrontProxyCA, Lifetime: lifetime})
	return err
}

// StartWeirs starts the servers that the setup lacks, and adds them to the Service once they are ready.
func (c *Cluster) StartWeirs(ctx context.Context) error {
	var started []weirPod
	for range c.Setup.Servers - len(c.weirs) {
		address := weirAddress(c.weirsSoFar)
		process, err := c.StartProcess(Weir, fmt.Sprint("weir-", c.weirsSoFar), weirCommand(c.serverArguments(address)))
		if err != nil {
			return err
		}
		c.weirsSoFar++
		started = append(started, weirPod{address, process})
	}
	for _, pod := range started {
		if err := c.Await(ctx, "the start of "+pod.process.Name, pod.checkReady); err != nil {
			return fmt.Errorf("%w\n%s", err, pod.process.Tail())
		}
	}
	c.weirs = append(c.weirs, started...)
	return c.updateService()
}

// KillWeirs kills so many servers, and takes them out of the Service after serviceLag.
func (c *Cluster) KillWeirs(ctx context.Context, count int) error {
	for _, pod := range c.weirs[:count] {
		c.processes.stopOne(Weir, pod.process, 0)
	}
	c.weirs = c.weirs[count:]
	wait.Sleep(ctx, serviceLag)
	return c.updateService()
}

// WeirMetric returns the sum of a metric over the servers.
func (c *Cluster) WeirMetric(ctx context.Context, name string) (sum float64, err error) {
	for _, pod := range c.weirs {
		metrics, err := cluster.Admin(hostPort(pod.address, adminPort)).Metrics(ctx)
		if err != nil {
			return 0, err
		}
		if !metrics.Has(name) {
			return 0, fmt.Errorf("%s has no metric %s", pod.process.Name, name)
		}
		sum += metrics.Sum(name)
	}
	return sum, nil
}

func (p weirPod) checkReady() error {
	_, err := fetch(hostPort(p.address, adminPort), "/readyz")
	return err
}

// commonArguments are those that the chart gives every process.
func (c *Cluster) commonArguments() []string {
	preload := cmp.Or(c.Setup.AgentPreload, "pods:protobuf")
	if c.UsesWeir(KubeProxy) {
		preload += ",services:protobuf,endpointslices:protobuf,nodes:protobuf,servicecidrs:protobuf"
	}
	if c.UsesWeir(Kubelet) {
		preload += ",configmaps:protobuf,secrets:protobuf"
	}
	args := []string{"--kubeconfig", c.file("weir.kubeconfig"), "--discover-apiservers", "--memory-limit", "4Gi", "--preload", preload}
	for n := range c.Setup.Shards * shardReplicas {
		args = append(args, "--node", c.shardOf(n)+"="+shardAddress(n))
	}
	return args
}

func (c *Cluster) serverArguments(address string) []string {
	subcommand := "serve"
	if c.Setup.Shards > 0 {
		subcommand = "proxy"
	}
	args := slices.Concat([]string{subcommand}, c.commonArguments(), []string{
		"--listen", hostPort(address, weirPort), "--admin", hostPort(address, adminPort), "--siblings", hostPort(siblingsName, adminPort),
		"--tls-cert-file", c.Plane.PKIFile("server.crt"), "--tls-private-key-file", c.Plane.PKIFile("server.key"),
	})
	if c.Setup.IsManaged {
		return append(args, "--upstream-authorizers", "none")
	}
	return append(args, "--client-ca-file", c.Plane.PKIFile("ca.crt"),
		"--proxy-client-cert-file", c.file("front-proxy.crt"), "--proxy-client-key-file", c.file("front-proxy.key"))
}

func weirCommand(args []string) *exec.Cmd {
	command := exec.Command(cluster.WeirBinary(), args...)
	command.Env = append(os.Environ(), cluster.PeerPlaintext)
	return command
}

func (c *Cluster) shardOf(node int) string {
	return fmt.Sprint(node%c.Setup.Shards, "/", c.Setup.Shards)
}

func shardAddress(node int) string { return hostPort("127.0.0.1", 7000+node) }

var plainClient = &http.Client{Timeout: wait.Timeout, Transport: &http.Transport{DisableKeepAlives: true}}

// fetch returns the body of a 200 from a server without TLS.
func fetch(address, path string) (string, error) {
	response, err := plainClient.Get("http://" + address + path)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %d %s", path, response.StatusCode, client.Excerpt(body))
	}
	return string(body), err
}
