// Running a manifest's container as a local process.

package deploy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/cluster"
)

// pod is a process that runs with a manifest's arguments. Like a real pod it has its own IP, on loopback. All
// pods use the same ports, which stand in for the manifests' ports.
type pod struct {
	name      string
	shard     string // as in --shard
	container corev1.Container
	address   string
	ports     map[int32]int
	dir       string

	command *exec.Cmd
	log     string
	done    chan struct{} // closed after the process was waited for

	mu    sync.Mutex
	lines []string // stdout
}

// startTimeout is a pod's startup timeout when all pods start together on a busy machine.
const startTimeout = 60 * time.Second

// newPods returns a pod for each replica of each StatefulSet.
func newPods(t *testing.T, m *manifests) []*pod {
	t.Helper()
	var pods []*pod
	var ports map[int32]int
	for _, set := range m.sets {
		for replica := range *set.Spec.Replicas {
			p := newPod(t, &set, fmt.Sprintf("%s-%d", set.Name, replica))
			if ports == nil {
				ports = freePorts(t, p)
			}
			p.ports = ports
			pods = append(pods, p)
		}
	}
	return pods
}

func newPod(t *testing.T, set *appsv1.StatefulSet, name string) *pod {
	t.Helper()
	index, count, err := shardAssignment(set)
	if err != nil {
		t.Fatal(err)
	}
	return &pod{
		name:      name,
		shard:     fmt.Sprintf("%d/%d", index, count),
		container: set.Spec.Template.Spec.Containers[0],
		address:   loopback(),
		dir:       t.TempDir(),
	}
}

// loopback returns a random address in 127.0.0.0/8, which avoids port conflicts with other processes.
func loopback() string {
	return fmt.Sprintf("127.%d.%d.%d", 1+rand.IntN(254), rand.IntN(255), 1+rand.IntN(254))
}

// freePorts maps each container port to a free port on the pod's address.
func freePorts(t *testing.T, p *pod) map[int32]int {
	t.Helper()
	ports := map[int32]int{}
	for _, port := range p.container.Ports {
		listener, err := net.Listen("tcp", p.address+":0")
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		ports[port.ContainerPort] = listener.Addr().(*net.TCPAddr).Port
	}
	return ports
}

// hostPort returns the host:port of a named container port.
func (p *pod) hostPort(port string) string {
	return fmt.Sprintf("%s:%d", p.address, p.ports[resolvePort(p.container, port)])
}

// mount writes a Secret's data to files, as a kubelet does.
func (p *pod) mount(t *testing.T, data map[string][]byte) {
	t.Helper()
	for name, content := range data {
		if err := os.WriteFile(filepath.Join(p.dir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// substitute replaces arguments according to table. An unused entry is an error, because it means that the
// table is out of date with the manifests.
func substitute(args []string, table map[string][]string) ([]string, error) {
	var out []string
	used := 0
	for _, argument := range args {
		if others, is := table[argument]; is {
			used++
			out = append(out, others...)
		} else {
			out = append(out, argument)
		}
	}
	if used != len(table) {
		return nil, fmt.Errorf("%d of %d substitutions hit %q", used, len(table), args)
	}
	return out, nil
}

// spawner starts all children from one goroutine locked to its OS thread, because Pdeathsig fires when the
// parent thread exits.
var spawner = sync.OnceValue(func() chan func() {
	work := make(chan func())
	go func() {
		runtime.LockOSThread()
		for start := range work {
			start()
		}
	}()
	return work
})

// start runs the process; it is killed at the end of the test if it still runs.
func (p *pod) start(t *testing.T, args []string) {
	t.Helper()
	p.log = filepath.Join(p.dir, "log")
	log, err := os.Create(p.log)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	reader, writer := io.Pipe()
	p.command = exec.Command(cluster.WeirBinary(), args...)
	p.command.Dir, p.command.Stdout, p.command.Stderr = p.dir, writer, log
	p.command.Env = []string{"POD_IP=" + p.address}
	p.command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	failed := make(chan error)
	spawner() <- func() { failed <- p.command.Start() }
	if err := <-failed; err != nil {
		t.Fatal(err)
	}
	p.done = make(chan struct{})
	go func() {
		_ = p.command.Wait() // the exit status is in ProcessState
		writer.Close()
		close(p.done)
	}()
	go p.read(reader)
	t.Cleanup(func() {
		_ = p.command.Process.Kill()
		<-p.done
	})
}

func (p *pod) read(stdout io.Reader) {
	scanner := bufio.NewScanner(stdout)
	for scanner.Scan() {
		p.mu.Lock()
		p.lines = append(p.lines, scanner.Text())
		p.mu.Unlock()
	}
}

// stdoutLines returns the process's stdout lines so far.
func (p *pod) stdoutLines() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.lines)
}

// probe runs an HTTP probe as a kubelet does.
func (p *pod) probe(probe *corev1.Probe) error {
	return p.get(probe.HTTPGet.Port.String(), probe.HTTPGet.Path, func(response *http.Response, _ []byte) error {
		if response.StatusCode < 200 || response.StatusCode >= 400 {
			return statusError(response.StatusCode)
		}
		return nil
	})
}

// statusError is the status code of a failed probe.
type statusError int

func (e statusError) Error() string { return fmt.Sprintf("answered %d", int(e)) }

// get sends one request on a new connection, as a kubelet does, and passes the response to verify.
func (p *pod) get(port, path string, verify func(*http.Response, []byte) error) error {
	const limit = 5 * time.Second
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.hostPort(port)+path, nil)
	if err != nil {
		return err
	}
	transport := &http.Transport{DisableKeepAlives: true}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	return verify(response, body)
}

// await retries attempt until it succeeds. It fails the test if the process exits or startTimeout expires.
func (p *pod) await(t *testing.T, description string, attempt func() error) {
	t.Helper()
	deadline := time.After(startTimeout)
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		err := attempt()
		if err == nil {
			return
		}
		select {
		case <-p.done:
			t.Fatalf("%s ended before %s: %v\n%s", p.name, description, p.command.ProcessState, p.tail())
		case <-deadline:
			t.Fatalf("%s: no %s within %s: %v\n%s", p.name, description, startTimeout, err, p.tail())
		case <-tick.C:
		}
	}
}

// line waits for a stdout line with the prefix and returns the rest of it.
func (p *pod) line(t *testing.T, prefix string) string {
	t.Helper()
	var found string
	p.await(t, "line "+prefix, func() error {
		for _, line := range p.stdoutLines() {
			if rest, is := strings.CutPrefix(line, prefix); is {
				found = rest
				return nil
			}
		}
		return errors.New("not printed yet")
	})
	return found
}

func (p *pod) tail() string {
	const lines = 20
	content, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimSpace(string(content)), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
