// Running the clients under test.

package clients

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

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/wait"
)

// program is a running client.
type program interface {
	// held returns the client's current cache contents.
	held() (state, error)
	stop()
}

// follower is one client under test.
type follower struct {
	// name is also the client's user name in upstream's audit log.
	name string
	// everything is set if the client reports every change rather than only each object's latest state.
	everything bool
	// relists is set if the client relists after every disconnect, and so never gets a 410.
	relists bool
	run     func(*story, *follower) (program, error)

	program program
	tale    tale
	failure error // the first failure
	last    state // final cache contents
}

// followers are all clients, in no order.
var followers = []*follower{
	{name: "controller-runtime", run: runControllers(whole)},
	{name: "controller-runtime-metadata", run: runControllers(metadata)},
	{name: "client-go", everything: true, run: runClientGo(ofTypes, reflect(0))},
	{name: "client-go-metadata", everything: true, run: runClientGo(ofMetadata, reflect(0))},
	{name: "client-go-pages", everything: true, run: runClientGo(ofAnything, reflect(5))},
	{name: "client-go-informers", run: runClientGo(ofAnything, inform)},
	{name: "kubectl", relists: true, run: runKubectl},
	{name: "kube-rs-list", everything: true, run: runKube("list")},
	{name: "kube-rs-stream", everything: true, run: runKube("stream")},
	{name: "python", everything: true, run: runPython},
}

func (f *follower) start(s *story) error {
	var err error
	f.program, err = f.run(s, f)
	return err
}

func (f *follower) stop() {
	if f.program != nil {
		f.program.stop()
	}
}

// settle waits until the client's cache and its reported events both match want.
func (f *follower) settle(want state) {
	if f.failure != nil {
		return
	}
	f.failure = wait.Within(patience, func() error {
		var err error
		if f.last, err = f.program.held(); err != nil {
			return err
		}
		if err := difference(f.last, want); err != nil {
			return fmt.Errorf("held: %w", err)
		}
		if err := difference(f.tale.sum(), want); err != nil {
			return fmt.Errorf("shown: %w", err)
		}
		return nil
	})
	if f.failure != nil {
		f.failure = fmt.Errorf("chapter %d: %w", f.tale.chapter, f.failure)
	}
}

// awaitLater waits until the client reports a revision above rv, and records a failure on timeout.
func (f *follower) awaitLater(k kind, rv uint64) {
	if f.failure != nil {
		return
	}
	f.failure = wait.Within(patience, func() error {
		if newest := f.tale.newest(k); newest <= rv {
			return fmt.Errorf("chapter %d: %s: nothing later than %d is shown; the newest is %d", f.tale.chapter, k.plural, rv, newest)
		}
		return nil
	})
}

// kubeconfig writes a kubeconfig for the client's user.
func (f *follower) kubeconfig(s *story) (string, error) {
	return plane.WriteKubeconfig(f.name, s.endpoint(), f.name)
}

// external is a client in a child process. It prints one line per event on stdout, and its cache contents for
// each empty line on stdin. It exits when stdin closes, so it cannot outlive the suite.
type external struct {
	command *exec.Cmd
	stdin   io.WriteCloser
	answers chan state    // buffered, so that a reply after a timeout does not block
	ended   chan struct{} // closed when stdout ends
	log     string
}

func runExternal(f *follower, command *exec.Cmd) (program, error) {
	e := &external{command: command, answers: make(chan state, 1), ended: make(chan struct{}), log: filepath.Join(plane.Dir, f.name+".log")}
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
	go e.listen(stdout, &f.tale)
	return e, nil
}

// line is one line of an external client's output.
type line struct {
	shown
	Held map[string]map[string]string `json:"held"`
}

func (e *external) listen(stdout io.Reader, tale *tale) {
	defer close(e.ended)
	lines := bufio.NewScanner(stdout)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var said line
		if err := json.Unmarshal(lines.Bytes(), &said); err != nil {
			said = line{shown: shown{What: failed, Why: fmt.Sprintf("%q: %v", lines.Text(), err)}}
		}
		if said.Held == nil {
			tale.tell(said.shown)
			continue
		}
		held := state{}
		for plural, objects := range said.Held {
			held[plural] = map[string]uint64{}
			for key, rv := range objects {
				held[plural][key] = client.RV(rv)
			}
		}
		e.answers <- held
	}
}

func (e *external) held() (state, error) {
	if _, err := io.WriteString(e.stdin, "\n"); err != nil {
		return nil, fmt.Errorf("%w\n%s", err, e.tail())
	}
	select {
	case held := <-e.answers:
		return held, nil
	case <-e.ended:
		return nil, fmt.Errorf("it has ended\n%s", e.tail())
	case <-time.After(patience):
		return nil, fmt.Errorf("it says nothing\n%s", e.tail())
	}
}

func (e *external) tail() string {
	const most = 20
	text, err := os.ReadFile(e.log)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	return strings.Join(lines[max(0, len(lines)-most):], "\n")
}

func (e *external) stop() {
	e.stdin.Close()
	timer := time.AfterFunc(patience, func() { _ = e.command.Process.Kill() })
	defer timer.Stop()
	<-e.ended
	_ = e.command.Wait() // the exit status is irrelevant
}
