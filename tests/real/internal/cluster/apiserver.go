// Starting and restarting kube-apiserver instances.

package cluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/modes"
)

// Instance is one kube-apiserver behind a TCP relay. Its address changes on restart; the relay's is stable.
type Instance struct {
	Name      string
	Relay     *Relay
	Audit     string // audit log path, appended to across restarts
	EtcdRelay *Relay // between the instance and etcd; nil without Options.Lagging

	cluster *Cluster
	program string
	flags   []string
	process *Process
	address string
}

// The binaries an instance can run: the current kube-apiserver, the previous release, the oldest supported
// release, and the newest release. The gate provides the last three only for the jobs that name them.
const (
	Newer  = "kube-apiserver"
	Older  = "kube-apiserver-older"
	Oldest = "kube-apiserver-oldest"
	Newest = "kube-apiserver-newest"
)

// APIServerPort is the apiserver's port with Options.HasNodes.
const APIServerPort = 6443

// startTimeout is the startup timeout for one process. An apiserver needs 20 s on a cold, busy machine.
const startTimeout = 90 * time.Second

// auditMegabytes exceeds the audit output of any run. Rotation at the default 100 MB would hide earlier
// entries.
const auditMegabytes = "100000"

// auditPolicy is the policy template. It logs the ResponseStarted and ResponseComplete stages.
const auditPolicy = `{"apiVersion":"audit.k8s.io/v1","kind":"Policy","omitStages":["RequestReceived"],"rules":[%s]}`

func (c *Cluster) newInstance(name string, flags ...string) (*Instance, error) {
	relay, err := NewRelay()
	if err != nil {
		return nil, err
	}
	program := Newer
	if modes.IsNewest() {
		program = Newest
	}
	return &Instance{
		Name:    name,
		Relay:   relay,
		Audit:   filepath.Join(c.Dir, name+".audit"),
		cluster: c,
		program: program,
		flags:   flags,
	}, nil
}

// Direct returns the instance's own endpoint, bypassing the relay.
func (i *Instance) Direct() client.Endpoint {
	return client.Endpoint{Name: i.Name, URL: "https://" + i.address, CA: i.cluster.pki.ca}
}

// Address returns the current listen address, which changes on restart.
func (i *Instance) Address() string { return i.address }

// Process is the running apiserver.
func (i *Instance) Process() *Process { return i.process }

// Start runs the instance on a free port and waits until it is ready. It makes up to three attempts, because
// another process may take the port first.
func (i *Instance) Start(ctx context.Context) error {
	var err error
	for range 3 {
		if err = i.startOnce(ctx); err == nil || ctx.Err() != nil {
			return err
		}
	}
	return err
}

// Restart kills the instance and starts it again. A graceful shutdown would keep watches open for 60 s.
func (i *Instance) Restart(ctx context.Context) error {
	i.process.Kill()
	return i.Start(ctx)
}

// RestartAs switches the instance to another binary and restarts it.
func (i *Instance) RestartAs(ctx context.Context, program string) error {
	i.program = program
	return i.Restart(ctx)
}

// dropUnfinishedLine removes the rest of a write that SIGKILL interrupted. The next apiserver would continue that line.
func dropUnfinishedLine(path string) error {
	log, err := os.ReadFile(path)
	if os.IsNotExist(err) {
		return nil
	}
	if err != nil {
		return err
	}
	return os.Truncate(path, int64(bytes.LastIndexByte(log, '\n')+1))
}

func (i *Instance) startOnce(ctx context.Context) error {
	if err := dropUnfinishedLine(i.Audit); err != nil {
		return err
	}
	port, err := freePort()
	if err != nil {
		return err
	}
	if i.cluster.options.HasNodes {
		port = APIServerPort
	}
	process, err := i.cluster.spawn(command{name: i.Name, binary: i.cluster.Program(i.program), args: i.arguments(port)})
	if err != nil {
		return err
	}
	i.process, i.address = process, fmt.Sprintf("127.0.0.1:%d", port)
	if err := i.awaitReady(ctx); err != nil {
		process.Kill()
		return fmt.Errorf("%s: %w\n%s", i.Name, err, process.Tail())
	}
	i.Relay.SetTarget(i.address)
	if i.cluster.seeded {
		return i.warm(ctx)
	}
	return nil
}

// warm lists each custom resource until it is served. An apiserver creates those caches on first use, even
// after it is ready, and returns 429 until they are initialized.
func (i *Instance) warm(ctx context.Context) error {
	admin := client.New(i.Direct(), AdminToken, "weir-suite/start")
	defer admin.Close()
	for _, path := range []string{"/apis/metering.weir.test/v1/gauges", "/apis/metering.weir.test/v1/depots"} {
		err := poll(ctx, startTimeout, func() error {
			response, err := admin.Send(ctx, client.Request{Path: path})
			if err == nil && response.Status != http.StatusOK {
				err = fmt.Errorf("%s: %s: %d", i.Name, path, response.Status)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// etcdURL returns the etcd URL that the instance connects to.
func (i *Instance) etcdURL() string {
	if i.EtcdRelay != nil {
		return "http://" + i.EtcdRelay.Addr()
	}
	return i.cluster.etcd.url
}

func (i *Instance) arguments(port int) []string {
	file := i.cluster.pki.file
	args := []string{
		"--etcd-servers", i.etcdURL(),
		"--bind-address", "127.0.0.1", "--secure-port", fmt.Sprint(port),
		"--tls-cert-file", file("server.crt"), "--tls-private-key-file", file("server.key"),
		"--client-ca-file", file("ca.crt"),
		"--token-auth-file", i.cluster.file("tokens.csv"),
		"--audit-policy-file", i.cluster.file("audit-policy.json"),
		"--audit-log-path", i.Audit, "--audit-log-mode", "blocking", "--audit-log-maxsize", auditMegabytes,
		"--service-account-issuer", "https://localhost",
		"--service-account-signing-key-file", file("sa.key"), "--service-account-key-file", file("sa.key"),
		"--service-cluster-ip-range", "10.0.0.0/16",
		"--requestheader-client-ca-file", file("front-proxy-ca.crt"), "--requestheader-allowed-names", "proxy",
		"--requestheader-username-headers", "X-Remote-User", "--requestheader-group-headers", "X-Remote-Group",
		"--requestheader-extra-headers-prefix", "X-Remote-Extra-",
	}
	if i.cluster.options.HasNodes {
		args = append(args, "--bind-address", "0.0.0.0", "--enable-admission-plugins", "NodeRestriction")
	} else {
		args = append(args,
			// No controller creates default service accounts here, so this plugin would reject pods.
			"--disable-admission-plugins", "ServiceAccount",
			"--endpoint-reconciler-type", "none",
			"--max-requests-inflight", "4000", "--max-mutating-requests-inflight", "2000",
		)
	}
	if apart := i.cluster.separateEtcd; apart != nil {
		args = append(args, "--etcd-servers-overrides", i.cluster.options.SeparateEtcd+"#"+apart.url)
	}
	if i.program == Oldest {
		// weir serves streaming lists before every release. This one needs the gate to have something to compare with.
		args = append(args, "--feature-gates", "WatchList=true")
	} else {
		args = append(args, "--requestheader-uid-headers", "X-Remote-Uid")
	}
	if !i.cluster.options.DefaultHistory {
		args = append(args, keepHistory...)
	}
	args = append(args, i.cluster.authorization()...)
	args = append(args, i.cluster.options.Flags...)
	return append(args, i.flags...)
}

// keepHistory makes an apiserver retain every revision since its start, so that comparisons do not depend on
// how long a test waited. By default the watch cache overwrites events older than 75 s once it holds 100 of
// them, and then returns 410 for revisions below its oldest event. That age is the request timeout plus 15 s;
// no other flag sets it.
var keepHistory = []string{"--request-timeout", "4h", "--etcd-compaction-interval", "0"}

// authorization returns the apiserver's authorization flags.
func (c *Cluster) authorization() []string {
	if c.options.Authorization == "" {
		return []string{"--authorization-mode", cmp.Or(c.options.AuthorizationMode, "Node,RBAC")}
	}
	return []string{"--authorization-config", c.file("authorization.yaml")}
}

func (i *Instance) awaitReady(ctx context.Context) error {
	admin := client.New(i.Direct(), AdminToken, "weir-suite/start")
	defer admin.Close()
	return poll(ctx, startTimeout, func() error {
		select {
		case <-i.process.Done():
			return permanentError{errors.New("exited during startup")}
		default:
		}
		response, err := admin.Send(ctx, client.Request{Path: "/readyz"})
		if err != nil {
			return err
		}
		if response.Status != http.StatusOK {
			return fmt.Errorf("/readyz: %d", response.Status)
		}
		return nil
	})
}

// permanentError wraps an error that poll must not retry.
type permanentError struct{ error }

// poll retries attempt until it succeeds or the timeout expires, and then returns the last error.
func poll(ctx context.Context, timeout time.Duration, attempt func() error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		err := attempt()
		if err == nil || errors.As(err, new(permanentError)) {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("timed out after %s: %w", timeout, err)
		case <-tick.C:
		}
	}
}

func freePort() (int, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer listener.Close()
	return listener.Addr().(*net.TCPAddr).Port, nil
}

// Program returns the path of a program built by build.sh.
func (c *Cluster) Program(name string) string { return filepath.Join(c.bin, name) }

// file is a path in the cluster's directory.
func (c *Cluster) file(name string) string { return filepath.Join(c.Dir, name) }

func (c *Cluster) writeConfiguration() error {
	tokens := []string{
		AdminToken + `,admin,1,"system:masters"`,
		WeirToken + `,weir,2,"system:masters"`,
		BobToken + `,bob,3,"devs"`,
		ReaderToken + `,reader,4,"readers"`,
		ControllersToken + `,system:kube-controller-manager,5`,
	}
	tokens = append(tokens, c.options.Users...)
	if err := os.WriteFile(c.file("authorization.yaml"), []byte(c.options.Authorization), 0o600); err != nil {
		return err
	}
	if err := os.WriteFile(c.file("tokens.csv"), []byte(strings.Join(tokens, "\n")+"\n"), 0o600); err != nil {
		return err
	}
	rules := cmp.Or(c.options.AuditRules, `{"level":"Metadata"}`)
	return os.WriteFile(c.file("audit-policy.json"), fmt.Appendf(nil, auditPolicy, rules), 0o600)
}
