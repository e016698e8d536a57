// The lifecycle of one fleet process.

package cluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"weir.dev/tests/real/internal/client"
)

// Member is one process of a fleet: a node (a shard replica) or a proxy. It keeps its addresses and arguments
// across restarts.
type Member struct {
	Name  string // node-SHARD-REPLICA or proxy-NUMBER; also its link name in the relays
	Proxy bool
	Shard int // nodes only
	// Binary, if set, replaces the fleet's at the next start.
	Binary string

	fleet  *Fleet
	listen string
	admin  string
	relay  *Relay // in front of a node, if the fleet has relays
	args   []string

	mu      sync.Mutex
	process *Process
}

// drainTimeout is the timeout for a graceful shutdown: the member's drain period plus slack for a busy machine.
const drainTimeout = 20 * time.Second

// Start starts the member's process without waiting for readiness.
func (m *Member) Start() error {
	binary := cmp.Or(m.Binary, m.fleet.topology.binary, WeirBinary())
	line := slices.Concat(m.fleet.topology.Placements[m.Name].Launcher, []string{binary}, m.args)
	process, err := m.fleet.cluster.spawn(command{name: m.processName(), binary: line[0], args: line[1:]})
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.process = process
	return nil
}

// Restart kills the member if it is running, and starts it again.
func (m *Member) Restart() error {
	m.Kill()
	return m.Start()
}

// Process returns the member's most recently started process.
func (m *Member) Process() *Process {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.process
}

// Kill sends SIGKILL and waits for the member to exit.
func (m *Member) Kill() {
	if process := m.Process(); process != nil {
		process.Kill()
	}
}

// Pause freezes the member (SIGSTOP).
func (m *Member) Pause() error { return m.Process().Stop() }

// Continue resumes a paused member (SIGCONT).
func (m *Member) Continue() error { return m.Process().Continue() }

// Terminate sends SIGTERM and waits for the member to exit. After drainTimeout it kills the member and returns
// an error.
func (m *Member) Terminate() error {
	process := m.Process()
	if err := process.terminate(); err != nil {
		return err
	}
	return process.awaitExit(drainTimeout)
}

// Ready checks /readyz once.
func (m *Member) Ready(ctx context.Context) error {
	status, body, err := adminGet(ctx, m.admin, "/readyz")
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("%s: /readyz: %d %s", m.Name, status, client.Excerpt(bytes.TrimSpace(body)))
	}
	return err
}

// AwaitReady waits until the member is ready. It fails immediately if the process exits.
func (m *Member) AwaitReady(ctx context.Context, timeout time.Duration) error {
	process := m.Process()
	err := poll(ctx, timeout, func() error {
		select {
		case <-process.Done():
			return permanentError{errors.New("exited before it was ready")}
		default:
			return m.Ready(ctx)
		}
	})
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", m.Name, err, process.Tail())
	}
	return err
}

// Metrics scrapes the member's metrics. Counters reset on restart.
func (m *Member) Metrics(ctx context.Context) (Metrics, error) {
	metrics, err := readMetrics(ctx, m.admin)
	if err != nil {
		err = fmt.Errorf("%s: %w", m.Name, err)
	}
	return metrics, err
}

// Relay returns the relay in front of a node, or nil if the fleet has no relays.
func (m *Member) Relay() *Relay { return m.relay }

// From is the link of another member to this node.
func (m *Member) From(observer *Member) *Link { return m.relay.Link(observer.Name) }

// advertised returns the address that peers use to reach a node.
func (m *Member) advertised() string {
	if m.relay != nil {
		return m.relay.Addr()
	}
	return m.listen
}

// Endpoint is where clients reach a proxy.
func (m *Member) Endpoint() client.Endpoint {
	log := accessLog(logFile(m.fleet.cluster.Dir, m.processName()), m.args)
	return client.Endpoint{Name: m.Name, URL: "https://" + m.listen, CA: m.fleet.cluster.pki.ca, AccessLog: log}
}

func (m *Member) processName() string { return m.fleet.name + "-" + m.Name }
