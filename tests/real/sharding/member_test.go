// One member process, and the lines that it prints.

package sharding

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
	"weir.dev/tests/real/sharding/internal/history"
)

// program is a member's executable.
type program struct {
	language string
	path     string
	env      []string
}

type member struct {
	*cluster.Process
	t        testing.TB
	language string
	proxy    *proxy
	holds    string // the directory whose files block reconciles
	// isRetired is set once the test has done something that ends the member.
	isRetired bool
	// blockedAs is the member's name when the test last blocked a reconcile, and unblock ends that.
	blockedAs string
	unblock   func()

	mutex      sync.Mutex
	partial    []byte
	status     status
	usage      *usage
	reconciles []history.Reconcile
	notes      []note
	running    map[string]int // indexes into reconciles, by object name
	held       string         // the object of the last blocked reconcile
	stopped    time.Time      // when it was frozen or had exited
	wasUnready bool           // after it had been ready
}

type status struct {
	Name                    string
	Joined                  bool
	Syncing, Open, Draining int
}

type usage struct {
	Heap, Objects, Children int
	OpenMetric              int // Go only
}

// note is an action of the twin test's operator.
type note struct {
	action, name, uid string
	at                time.Time
}

// event is a line of a member's output.
type event struct {
	status
	usage
	Event        string
	Action       string
	At           int64
	UID          string
	Held, Failed bool
	Read, Wrote  history.Revisions
}

// launch describes a member to start.
type launch struct {
	program
	args      []string
	server    server
	token     string
	namespace string // of the Lease
	faults    faults
	records   bool // it is one of the recording members
}

// command gives the program a kubeconfig of that name.
func (l launch) command(t testing.TB, name string, endpoint client.Endpoint) *exec.Cmd {
	kubeconfig, err := plane.WriteKubeconfig(name, endpoint, l.token)
	must(t, err)
	text, err := os.ReadFile(kubeconfig)
	must(t, err)
	must(t, os.WriteFile(kubeconfig, bytes.Replace(text, []byte("context: {"), []byte("context: {namespace: "+l.namespace+", "), 1), 0o600))
	command := exec.Command(l.path, l.args...)
	command.Env = append([]string{"KUBECONFIG=" + kubeconfig}, l.env...)
	return command
}

func startMember(t testing.TB, l launch) *member {
	holds, err := os.MkdirTemp(plane.Dir, l.namespace+"-"+l.language+"-")
	must(t, err)
	name := filepath.Base(holds)
	m := &member{t: t, language: l.language, holds: holds, running: map[string]int{}, proxy: startProxy(t, l.server.endpoint(), l.faults)}
	command := l.command(t, name, client.Endpoint{URL: m.proxy.url, CA: plane.A.Direct().CA})
	if l.records {
		command.Args = append(command.Args, holds)
		command.Stdout = m
	}
	m.Process, err = cluster.StartProcess(name, plane.Dir, command)
	must(t, err)
	t.Cleanup(m.Kill)
	go func() {
		<-m.Done()
		m.markStopped()
	}()
	return m
}

// Write takes the member's standard output.
func (m *member) Write(output []byte) (int, error) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	m.partial = append(m.partial, output...)
	for {
		line, rest, found := bytes.Cut(m.partial, []byte("\n"))
		if !found {
			return len(output), nil
		}
		m.partial = rest
		var e event
		if err := json.Unmarshal(line, &e); err != nil {
			m.t.Errorf("a %s member printed %q: %v", m.language, line, err)
		}
		m.apply(e)
	}
}

func (m *member) apply(e event) {
	switch e.Event {
	case "status":
		m.setStatus(e.status)
	case "usage":
		m.usage = &e.usage
	case "note":
		m.notes = append(m.notes, note{action: e.Action, name: e.Name, uid: e.UID, at: time.Unix(0, e.At)})
	case "start":
		m.running[e.Name] = len(m.reconciles)
		m.reconciles = append(m.reconciles, history.Reconcile{Member: m.status.Name, Name: e.Name, UID: e.UID, Start: time.Unix(0, e.At)})
		if e.Held {
			m.held = e.Name
		}
	case "end", "cancelled":
		m.endReconcile(e)
	}
}

// endReconcile needs the lock.
func (m *member) endReconcile(e event) {
	index, isRunning := m.running[e.Name]
	if !isRunning {
		m.t.Errorf("a %s reconcile of %s has ended without a start", m.language, e.Name)
		return
	}
	delete(m.running, e.Name)
	r := &m.reconciles[index]
	if e.Event == "cancelled" {
		// A frozen member drops its reconciles only when it continues, and they do nothing in between.
		r.End = cmp.Or(m.stopped, time.Unix(0, e.At))
		return
	}
	r.End, r.Returned, r.Failed, r.Read, r.Wrote = time.Unix(0, e.At), true, e.Failed, e.Read, e.Wrote
}

// setStatus needs the lock.
func (m *member) setStatus(next status) {
	m.wasUnready = m.wasUnready || m.status.Joined && !next.Joined
	m.status = next
}

func (m *member) hasStayedReady() bool {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	return m.status.Joined && !m.wasUnready
}

// markStopped ends the reconciles that never return at this time, unless it has been called before.
func (m *member) markStopped() {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if m.stopped.IsZero() {
		m.stopped = time.Now()
	}
}

func (m *member) hasExited() bool {
	select {
	case <-m.Done():
		return true
	default:
		return false
	}
}

func (m *member) current() status {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	return m.status
}

func (m *member) noted() []note {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	return slices.Clone(m.notes)
}

func (m *member) isBlockedOn(name string) bool {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	_, isRunning := m.running[name]
	return isRunning && m.held == name
}

// addTo appends the member's reconciles and tables to a history.
func (m *member) addTo(h *history.History) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	for _, r := range m.reconciles {
		if r.End.IsZero() {
			r.End = m.stopped
			if r.End.Before(r.Start) {
				r.End = r.Start
			}
		}
		h.Reconciles = append(h.Reconciles, r)
	}
	h.Tables = append(h.Tables, m.proxy.recorded().tables...)
}

// measure asks a member that has joined for its heap and the sizes of its caches.
func (m *member) measure() (usage, error) {
	m.mutex.Lock()
	m.usage = nil
	m.mutex.Unlock()
	if err := m.Signal(syscall.SIGUSR1); err != nil {
		return usage{}, err
	}
	var answer usage
	err := wait.Within(patience, func() error {
		m.mutex.Lock()
		defer m.mutex.Unlock()
		if m.usage == nil {
			return errors.New("no answer to SIGUSR1")
		}
		answer = *m.usage
		return nil
	})
	return answer, err
}

func (m *member) String() string { return fmt.Sprintf("the %s member %+v", m.language, m.current()) }
