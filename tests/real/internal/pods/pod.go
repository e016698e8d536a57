// Package pods stands in for the kubelet, kube-proxy and the cluster's DNS. It runs the first container of a pod as
// a local process, so the container's image, user and resources have no effect.
package pods

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"weir.dev/tests/real/internal/cluster"
)

// Pod is a process with a container's arguments, environment and files. It has its own IP on loopback, where a free
// port stands in for each container port.
type Pod struct {
	Namespace string
	Name      string
	Template  corev1.PodTemplateSpec
	Container corev1.Container
	IP        string
	// Args and Env are the container's, with local addresses and paths. They may be changed before Start.
	Args []string
	Env  []string
	// Process is set by Start. Its log has the container's stdout and stderr.
	Process *cluster.Process

	program string
	dir     string // the container's root directory
	ports   map[int32]int
}

// probeTimeout is longer than any manifest's, since the machine may be busy.
const probeTimeout = 20 * time.Second

// New prepares a pod, whose Secrets, ConfigMaps and service account must exist. A container without a command runs
// weir, and one with a command runs the program of that name that build.sh built, such as kubectl.
func New(t testing.TB, c *cluster.Cluster, namespace, name string, template corev1.PodTemplateSpec) *Pod {
	t.Helper()
	return NewAt(t, c, namespace, name, template, RandomIPv4())
}

// IPv6 is the only address of that family on loopback, so all such pods share it.
const IPv6 = "::1"

// RandomIPv4 returns an address on loopback.
func RandomIPv4() string {
	return fmt.Sprintf("127.%d.%d.%d", 1+rand.IntN(254), rand.IntN(255), 1+rand.IntN(254))
}

// NewAt is like New, for a pod with this IP. At IPv6, its flags keep their hosts, which must suit that family.
func NewAt(t testing.TB, c *cluster.Cluster, namespace, name string, template corev1.PodTemplateSpec, ip string) *Pod {
	t.Helper()
	p := &Pod{
		Namespace: namespace,
		Name:      name,
		Template:  template,
		Container: template.Spec.Containers[0],
		IP:        ip,
		program:   cluster.WeirBinary(),
		dir:       t.TempDir(),
	}
	args := p.Container.Args
	if command := p.Container.Command; len(command) > 0 {
		p.program = c.Program(path.Base(command[0]))
		args = append(append([]string{}, command[1:]...), args...)
	}
	p.allocatePorts(t)
	env := p.environment(t, c)
	paths := p.mountVolumes(t, c)
	inCluster := p.mountServiceAccount(t, c, env)

	// A later entry replaces an earlier one, so the container's own KUBECONFIG wins, as over the in-cluster config.
	p.Env = []string{"HOME=" + p.dir, "KUBECONFIG=" + inCluster}
	if budget, isSet := os.LookupEnv(cluster.DirectReadsVariable); isSet {
		p.Env = append(p.Env, cluster.DirectReadsVariable+"="+budget)
	}
	for name, value := range env {
		p.Env = append(p.Env, name+"="+paths.Replace(value))
	}
	for _, argument := range args {
		switch {
		case argument == "--in-cluster":
			p.Args = append(p.Args, "--kubeconfig="+inCluster)
		case strings.HasPrefix(argument, "--siblings="):
			// No DNS knows that Service, whose only pod is this one.
			p.Args = append(p.Args, "--siblings="+p.Address("admin"))
		default:
			p.Args = append(p.Args, p.withLocalAddress(paths.Replace(expand(argument, env))))
		}
	}
	if len(args) > 0 && (args[0] == "serve" || args[0] == "proxy") {
		p.Args = append(p.Args, cluster.AccessLogFlag)
	}
	return p
}

func (p *Pod) allocatePorts(t testing.TB) {
	t.Helper()
	p.ports = map[int32]int{}
	address := p.IP + ":0"
	if p.IP == IPv6 {
		address = ":0"
	}
	for _, port := range p.Container.Ports {
		listener, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		p.ports[port.ContainerPort] = listener.Addr().(*net.TCPAddr).Port
	}
}

// environment returns the apiserver's address, and the container's variables, which may replace it.
func (p *Pod) environment(t testing.TB, c *cluster.Cluster) map[string]string {
	t.Helper()
	host, port, err := net.SplitHostPort(c.B.Address())
	if err != nil {
		t.Fatal(err)
	}
	env := map[string]string{"KUBERNETES_SERVICE_HOST": host, "KUBERNETES_SERVICE_PORT": port}
	fields := map[string]string{"status.podIP": p.IP, "metadata.name": p.Name, "metadata.namespace": p.Namespace}
	for _, variable := range p.Container.Env {
		switch from := variable.ValueFrom; {
		case from == nil:
			env[variable.Name] = expand(variable.Value, env)
		case from.FieldRef != nil && fields[from.FieldRef.FieldPath] != "":
			env[variable.Name] = fields[from.FieldRef.FieldPath]
		default:
			t.Fatalf("%s: the source of %s is not supported: %v", p.Name, variable.Name, from)
		}
	}
	return env
}

func expand(text string, env map[string]string) string {
	for name, value := range env {
		text = strings.ReplaceAll(text, "$("+name+")", value)
	}
	return text
}

var addressFlag = regexp.MustCompile(`^(--[a-z-]+=)\[?([0-9.:]*?)\]?:(\d+)$`)

// withLocalAddress translates a flag whose value is a container port on all addresses or on the pod's IP.
func (p *Pod) withLocalAddress(argument string) string {
	match := addressFlag.FindStringSubmatch(argument)
	if match == nil {
		return argument
	}
	flag, host := match[1], match[2]
	number, _ := strconv.Atoi(match[3])
	if host != "" && host != p.IP && !net.ParseIP(host).IsUnspecified() {
		return argument
	}
	// A port that the container does not declare becomes port 0.
	if p.IP == IPv6 {
		return fmt.Sprint(strings.TrimSuffix(argument, match[3]), p.ports[int32(number)])
	}
	return fmt.Sprintf("%s%s:%d", flag, p.IP, p.ports[int32(number)])
}

// Address returns the local host:port of a container port, given by its name or its number.
func (p *Pod) Address(port string) string {
	wanted := intstr.Parse(port)
	for _, declared := range p.Container.Ports {
		if declared.Name == port || declared.ContainerPort == wanted.IntVal {
			return net.JoinHostPort(p.IP, strconv.Itoa(p.ports[declared.ContainerPort]))
		}
	}
	return net.JoinHostPort(p.IP, "0")
}

// Start runs the process. It is killed at the end of the test.
func (p *Pod) Start(t testing.TB) {
	t.Helper()
	command := exec.Command(p.program, p.Args...)
	command.Dir, command.Env = p.dir, p.Env
	var err error
	if p.Process, err = cluster.StartProcess(p.Name, p.dir, command); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Process.Kill)
}

// AwaitReady waits until the startup probe and then the readiness probe succeed.
func (p *Pod) AwaitReady(t testing.TB) {
	t.Helper()
	for _, probe := range []*corev1.Probe{p.Container.StartupProbe, p.Container.ReadinessProbe} {
		if probe == nil {
			continue
		}
		if err := p.Process.Await(t.Context(), func() error { return p.Probe(probe) }); err != nil {
			t.Fatalf("%s: %v", probe.HTTPGet.Path, err)
		}
	}
}

// StatusError is the status code of a failed probe.
type StatusError int

func (e StatusError) Error() string { return fmt.Sprintf("status %d", int(e)) }

// Probe sends an HTTP probe on a new connection.
func (p *Pod) Probe(probe *corev1.Probe) error {
	prober := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: probeTimeout}
	response, err := prober.Get("http://" + p.Address(probe.HTTPGet.Port.String()) + probe.HTTPGet.Path)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusBadRequest {
		return StatusError(response.StatusCode)
	}
	return nil
}
