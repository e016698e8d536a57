// Running the clients under test.

package unmodified

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/wait"
)

// runningClient is a running client.
type runningClient interface {
	// cached returns the client's current cache contents.
	cached() (state, error)
	stop()
}

// testClient is one client under test.
type testClient struct {
	// name is also the client's user name in upstream's audit log.
	name string
	// reportsEveryChange is set if the client reports every change rather than only each object's latest state.
	reportsEveryChange bool
	// relists is set if the client relists after every disconnect, and so never gets a 410.
	relists bool
	run     func(*scenario, *testClient) (runningClient, error)

	running runningClient
	events  eventLog
	failure error // the first failure
	last    state // final cache contents
}

// testClients are all clients, in no order.
var testClients = []*testClient{
	{name: "controller-runtime", run: runControllers(fullObjects)},
	{name: "controller-runtime-metadata", run: runControllers(metadataOnly)},
	{name: "client-go", reportsEveryChange: true, run: runClientGo(typedSource, startReflector(0))},
	{name: "client-go-metadata", reportsEveryChange: true, run: runClientGo(metadataSource, startReflector(0))},
	{name: "client-go-pages", reportsEveryChange: true, run: runClientGo(dynamicSource, startReflector(5))},
	{name: "client-go-informers", run: runClientGo(dynamicSource, startInformer)},
	{name: "kubectl", relists: true, run: runKubectl},
	{name: "kube-rs-list", reportsEveryChange: true, run: runKube("list")},
	{name: "kube-rs-stream", reportsEveryChange: true, run: runKube("stream")},
	{name: "python", reportsEveryChange: true, run: runPython},
}

func (f *testClient) start(s *scenario) error {
	var err error
	f.running, err = f.run(s, f)
	return err
}

func (f *testClient) stop() {
	if f.running != nil {
		f.running.stop()
	}
}

// awaitState waits until the client's cache and its reported events both match want.
func (f *testClient) awaitState(want state) {
	if f.failure != nil {
		return
	}
	f.failure = wait.Within(waitTimeout, func() error {
		var err error
		if f.last, err = f.running.cached(); err != nil {
			return err
		}
		if err := difference(f.last, want); err != nil {
			return fmt.Errorf("held: %w", err)
		}
		if err := difference(f.events.replay(), want); err != nil {
			return fmt.Errorf("shown: %w", err)
		}
		return nil
	})
	if f.failure != nil {
		f.failure = fmt.Errorf("phase %d: %w", f.events.phase, f.failure)
	}
}

// awaitRevisionAfter waits until the client reports a revision above rv, and records a failure on timeout.
func (f *testClient) awaitRevisionAfter(k resource, rv uint64) {
	if f.failure != nil {
		return
	}
	f.failure = wait.Within(waitTimeout, func() error {
		if newest := f.events.newest(k); newest <= rv {
			return fmt.Errorf("phase %d: %s: no event after %d; the newest is %d", f.events.phase, k.plural, rv, newest)
		}
		return nil
	})
}

// kubeconfig writes a kubeconfig for the client's user.
func (f *testClient) kubeconfig(s *scenario) (string, error) {
	return plane.WriteKubeconfig(f.name, s.endpoint(), f.name)
}

// externalClient is a client in a child process. It prints one line per event on stdout, and its cache contents for
// each empty line on stdin. It exits when stdin closes, so it cannot outlive the suite.
type externalClient struct {
	command *exec.Cmd
	stdin   io.WriteCloser
	replies chan state    // buffered, so that a reply after a timeout does not block
	ended   chan struct{} // closed when stdout ends
	log     string
}

func runExternal(f *testClient, command *exec.Cmd) (runningClient, error) {
	e := &externalClient{command: command, replies: make(chan state, 1), ended: make(chan struct{}), log: filepath.Join(plane.Dir, f.name+".log")}
	stderr, err := os.Create(e.log)
	if err != nil {
		return nil, err
	}
	defer stderr.Close()
	command.Stderr = stderr
	command.Env = append(os.Environ(), "HOME="+plane.Dir)
	stdout, err := command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if e.stdin, err = command.StdinPipe(); err != nil {
		return nil, err
	}
	if err := command.Start(); err != nil {
		return nil, err
	}
	go e.readOutput(stdout, &f.events)
	return e, nil
}

// outputLine is one line of an external client's output.
type outputLine struct {
	clientEvent
	Held map[string]map[string]string `json:"held"`
}

func (e *externalClient) readOutput(stdout io.Reader, events *eventLog) {
	defer close(e.ended)
	lines := bufio.NewScanner(stdout)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var output outputLine
		if err := json.Unmarshal(lines.Bytes(), &output); err != nil {
			output = outputLine{clientEvent: clientEvent{Type: failed, Reason: fmt.Sprintf("%q: %v", lines.Text(), err)}}
		}
		if output.Held == nil {
			events.add(output.clientEvent)
			continue
		}
		cached := state{}
		for plural, objects := range output.Held {
			cached[plural] = map[string]uint64{}
			for key, rv := range objects {
				cached[plural][key] = client.RV(rv)
			}
		}
		e.replies <- cached
	}
}

func (e *externalClient) cached() (state, error) {
	if _, err := io.WriteString(e.stdin, "\n"); err != nil {
		return nil, fmt.Errorf("%w\n%s", err, e.tail())
	}
	select {
	case cached := <-e.replies:
		return cached, nil
	case <-e.ended:
		return nil, fmt.Errorf("the client exited\n%s", e.tail())
	case <-time.After(waitTimeout):
		return nil, fmt.Errorf("the client does not respond\n%s", e.tail())
	}
}

func (e *externalClient) tail() string {
	const maximum = 20
	text, err := os.ReadFile(e.log)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	return strings.Join(lines[max(0, len(lines)-maximum):], "\n")
}

func (e *externalClient) stop() {
	e.stdin.Close()
	timer := time.AfterFunc(waitTimeout, func() { _ = e.command.Process.Kill() })
	defer timer.Stop()
	<-e.ended
	_ = e.command.Wait() // the exit status is irrelevant
}
