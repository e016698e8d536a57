// Package cluster starts a real control plane on loopback: etcd, kube-apiservers, a relay in front of each,
// and weir in front of the relays. The default is two apiservers, whose watch caches advance independently:
// most design errors do not show with one.
package cluster

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/modes"
)

// Bearer tokens accepted by every apiserver. Admin and Weir are in system:masters under different names, so
// that the audit log distinguishes them. Reader can read everything; Bob has no permissions.
const (
	AdminToken  = "suite-admin"
	WeirToken   = "suite-weir"
	ReaderToken = "suite-reader"
	BobToken    = "suite-bob"
)

// Options configures a cluster.
type Options struct {
	// Mirrors are the resources that weir mirrors from startup.
	Mirrors []string
	// Topology selects weir's processes.
	Topology Topology
	// Gated adds an apiserver with the ShardedListAndWatch feature gate enabled. weir does not use it.
	Gated bool
	// ObserveAtGated sends the suite's own reads and writes to the gated apiserver, so that faults can be injected
	// into all others. It implies Gated.
	ObserveAtGated bool
	// Plain substitutes the gated apiserver for weir, to validate the suite's expectations.
	Plain bool
	// Fault names an entry of Faults to inject into the substitute's responses.
	Fault string
	// SeparateEtcd is a resource, as GROUP/RESOURCE, stored in a separate etcd with independent revisions.
	SeparateEtcd string
	// Lagging puts a relay between instance A and etcd, Instance.EtcdRelay, so that A can be made to lag behind B.
	Lagging bool
	// Backup copies etcd's data before weir starts, for Restore.
	Backup bool
	// NoWeir skips starting weir, so that the caller can prepare the cluster first.
	NoWeir bool
	// SingleAPIServer starts a single apiserver as both A and B, for tests that a second one cannot affect.
	SingleAPIServer bool
	// Unseeded skips creating the seed objects. Use Apply to create others.
	Unseeded bool
	// DefaultHistory leaves the apiservers' watch history and compaction at their defaults, as benchmarks need them.
	DefaultHistory bool
	// HasNodes sets the only apiserver up for kubelets and controllers, as kubeadm does: it listens on APIServerPort of all
	// addresses, also after a restart, and has the usual admission plugins, limits and endpoint. It needs a network namespace.
	HasNodes bool
	// OwnCPUShares starts each server in a session of its own. Linux shares the CPU equally among sessions
	// (autogroup), so a server's share does not shrink with the number of the test's client processes.
	OwnCPUShares bool
	// Arguments are extra flags for `weir serve`, or for each proxy.
	Arguments []string
	// Flags are extra flags for every apiserver.
	Flags []string
	// Addresses are added to the serving certificate of the apiservers and proxies.
	Addresses []net.IP
	// AuditRules are the apiservers' audit policy rules, as JSON. The default logs every request's metadata.
	AuditRules string
	// Users are extra lines for the apiservers' token file: token,name,uid,"group,…".
	Users []string
	// Authorization is an AuthorizationConfiguration that replaces the Node and RBAC authorizers.
	Authorization string
	// AuthorizationMode is the apiservers' --authorization-mode, unless Authorization is set. The default is Node,RBAC.
	AuthorizationMode string
}

// Cluster is a running control plane with weir in front.
type Cluster struct {
	Dir string
	// Instances are all apiservers: A and B, which weir reads from, then the gated one if there is one.
	Instances []*Instance
	A, B      *Instance
	Gated     *Instance
	// Weir is the server under test; nil with Options.NoWeir.
	Weir *Weir

	bin          string
	pki          *pki
	etcd         *etcdServer
	separateEtcd *etcdServer // etcd for Options.SeparateEtcd, or nil
	options      Options
	seeded       bool
}

// Start starts a cluster. On error it stops the processes it has started.
func Start(ctx context.Context, options Options) (*Cluster, error) {
	bin, err := build(ctx)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "weir-real-")
	if err != nil {
		return nil, err
	}
	c := &Cluster{Dir: dir, bin: bin, options: options}
	if err := c.start(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// WithoutControlPlane returns a cluster that has only a directory and certificates. Deploy with HasOneAddress then starts
// weir before the caller's own server.
func WithoutControlPlane() (*Cluster, error) {
	dir, err := os.MkdirTemp("", "weir-real-")
	if err != nil {
		return nil, err
	}
	c := &Cluster{Dir: dir}
	if c.pki, err = makePKI(c.file("pki"), nil); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (c *Cluster) start(ctx context.Context) error {
	var err error
	if c.pki, err = makePKI(c.file("pki"), c.options.Addresses); err != nil {
		return err
	}
	if err := c.writeConfiguration(); err != nil {
		return err
	}
	c.etcd = &etcdServer{name: "etcd"}
	if err := c.etcd.start(ctx, c); err != nil {
		return err
	}
	if c.options.SeparateEtcd != "" {
		c.separateEtcd = &etcdServer{name: "apart"}
		if err := c.separateEtcd.start(ctx, c); err != nil {
			return err
		}
	}
	if err := c.addInstances(); err != nil {
		return err
	}
	// Let the first apiserver bootstrap the cluster alone; concurrent ones would wait for each other.
	if err := c.startInstances(ctx, c.Instances[:1]); err != nil {
		return err
	}
	group, sub := errgroup.WithContext(ctx)
	if !c.options.Unseeded {
		group.Go(func() error { return c.seed(sub) })
	}
	group.Go(func() error { return c.startInstances(sub, c.Instances[1:]) })
	if err := group.Wait(); err != nil {
		return err
	}
	if !c.options.Unseeded {
		if err := c.warm(ctx); err != nil {
			return err
		}
	}
	if c.options.Backup {
		if err := c.Backup(ctx); err != nil {
			return err
		}
	}
	if c.options.NoWeir {
		return nil
	}
	c.Weir, err = c.StartTopology(ctx, "weir", c.options.Topology, c.options.Mirrors)
	return err
}

// warm waits until every instance serves the custom resources, and makes later instance starts wait too.
func (c *Cluster) warm(ctx context.Context) error {
	c.seeded = true
	for _, instance := range c.Instances {
		if err := instance.warm(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (c *Cluster) addInstances() error {
	var err error
	if c.A, err = c.newInstance("a"); err != nil {
		return err
	}
	c.B, c.Instances = c.A, []*Instance{c.A}
	if !c.options.SingleAPIServer {
		if c.B, err = c.newInstance("b"); err != nil {
			return err
		}
		c.Instances = append(c.Instances, c.B)
	}
	if modes.IsOldest() {
		c.A.program, c.B.program = Oldest, Oldest
	}
	if c.options.Lagging {
		if c.A.EtcdRelay, err = NewRelay(); err != nil {
			return err
		}
		c.A.EtcdRelay.SetTarget(strings.TrimPrefix(c.etcd.url, "http://"))
	}
	if !c.options.Gated && !c.options.Plain && !c.options.ObserveAtGated {
		return nil
	}
	if c.Gated, err = c.newInstance("gated", "--feature-gates", "ShardedListAndWatch=true"); err != nil {
		return err
	}
	c.Instances = append(c.Instances, c.Gated)
	return nil
}

func (c *Cluster) startInstances(ctx context.Context, instances []*Instance) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, instance := range instances {
		group.Go(func() error { return instance.Start(ctx) })
	}
	return group.Wait()
}

// Close stops every process by PID and, unless WEIR_KEEP is set, removes the directory.
func (c *Cluster) Close() {
	if c.Weir != nil {
		c.Weir.close()
	}
	for _, instance := range c.Instances {
		if instance.process != nil {
			instance.process.Kill()
		}
		instance.Relay.Close()
		if instance.EtcdRelay != nil {
			instance.EtcdRelay.Close()
		}
	}
	for _, etcd := range []*etcdServer{c.etcd, c.separateEtcd} {
		if etcd != nil && etcd.process != nil {
			etcd.process.Kill()
		}
	}
	if os.Getenv("WEIR_KEEP") == "" {
		os.RemoveAll(c.Dir)
	}
}

// Upstream returns a client for the suite's own reads and writes. No faults are injected into its apiserver.
func (c *Cluster) Upstream(token, agent string) *client.Client {
	if c.options.ObserveAtGated {
		return client.New(c.Gated.Direct(), token, agent)
	}
	return client.New(c.B.Direct(), token, agent)
}

// Kubectl returns a command that runs the real kubectl with the given kubeconfig.
func (c *Cluster) Kubectl(ctx context.Context, kubeconfig string, args ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, c.Program("kubectl"), append([]string{"--kubeconfig", kubeconfig}, args...)...)
	command.Env = append(os.Environ(), "HOME="+c.Dir)
	return command
}

// WriteKubeconfig writes a kubeconfig for an endpoint and a token, and returns its path.
func (c *Cluster) WriteKubeconfig(name string, endpoint client.Endpoint, token string) (string, error) {
	return c.writeKubeconfig(name, endpoint, fmt.Sprintf("{token: %q}", token))
}

// WriteCertificateKubeconfig is like WriteKubeconfig, but authenticates with a client certificate.
func (c *Cluster) WriteCertificateKubeconfig(name string, endpoint client.Endpoint, subject ClientCertificate) (string, error) {
	certFile, keyFile, err := c.WriteCertificate(name, subject)
	if err != nil {
		return "", err
	}
	return c.writeKubeconfig(name, endpoint, fmt.Sprintf("{client-certificate: %q, client-key: %q}", certFile, keyFile))
}

// WriteCertificate issues a client certificate, and writes or replaces its files.
func (c *Cluster) WriteCertificate(name string, subject ClientCertificate) (certFile, keyFile string, err error) {
	certificate, err := c.Certificate(subject)
	if err != nil {
		return "", "", err
	}
	key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
	if err != nil {
		return "", "", err
	}
	certFile, keyFile = c.file(name+".crt"), c.file(name+".key")
	return certFile, keyFile, errors.Join(
		os.WriteFile(certFile, encode("CERTIFICATE", certificate.Certificate[0]), 0o600),
		os.WriteFile(keyFile, encode("PRIVATE KEY", key), 0o600),
	)
}

// writeKubeconfig writes a kubeconfig whose user entry is the given YAML.
func (c *Cluster) writeKubeconfig(name string, endpoint client.Endpoint, user string) (string, error) {
	authority := c.file(name + ".ca")
	if err := os.WriteFile(authority, endpoint.CA, 0o600); err != nil {
		return "", err
	}
	config := fmt.Sprintf(`apiVersion: v1
kind: Config
clusters: [{name: suite, cluster: {server: %q, certificate-authority: %q}}]
users: [{name: caller, user: %s}]
contexts: [{name: suite, context: {cluster: suite, user: caller}}]
current-context: suite
`, endpoint.URL, authority, user)
	path := c.file(name + ".kubeconfig")
	return path, os.WriteFile(path, []byte(config), 0o600)
}

// Root is the directory of this Go module.
func Root() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for dir != "/" {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir, nil
		}
		dir = filepath.Dir(dir)
	}
	return "", errors.New("not inside the module")
}

// build runs build.sh, which reuses cached binaries, and returns their directory.
func build(ctx context.Context) (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	command := exec.CommandContext(ctx, filepath.Join(root, "build.sh"))
	command.Stderr = os.Stderr
	out, err := command.Output()
	return strings.TrimSpace(string(out)), err
}
