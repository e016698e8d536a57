// The agent's process.

package cilium

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// nobody runs the agents if this process is root. As root, an agent would take real BPF maps.
const nobody = 65534

// withoutNode turns off the parts that would listen on the machine or probe the made-up nodes. The agent has no pods of its own,
// so it would also delete the CiliumEndpoints of its node as stale.
var withoutNode = []string{
	"--enable-hubble=false", "--enable-health-checking=false", "--enable-endpoint-health-checking=false",
	"--enable-health-check-nodeport=false", "--enable-stale-cilium-endpoint-cleanup=false",
}

// fakeDevice is a device of the fake datapath. Without kube-proxy, an agent needs one, and finds none with its node's address.
const fakeDevice = "--direct-routing-device=test0"

// Agent is a running agent.
type Agent struct {
	// Name begins the agent's User-Agent.
	Name    string
	Process *cluster.Process

	address string // at which it serves its state, once known
}

// AgentOptions describe an agent. It needs either Server or Forwarder.
type AgentOptions struct {
	Node int
	// Name replaces "cilium-agent" in the User-Agent, so that logs tell agents apart.
	Name string
	// Server gets the agent's requests.
	Server client.Endpoint
	// Forwarder is the HOST:PORT of a forwarder. The agent then has the kubeconfig that weir's chart has put into the cluster.
	Forwarder string
}

// State has a sorted line for each object that an agent knows, by kind. cmd/cilium-agent/state.go writes them.
type State map[string][]string

// StartAgent starts the agent of a node, which reads from the server. It creates the node's objects if they are missing.
func (i *Installation) StartAgent(ctx context.Context, node int, server client.Endpoint) (*Agent, error) {
	return i.StartAgentWith(ctx, AgentOptions{Node: node, Server: server})
}

// StartAgentWith is like StartAgent, with further options.
func (i *Installation) StartAgentWith(ctx context.Context, options AgentOptions) (*Agent, error) {
	if err := errors.Join(i.Create(ctx, node(options.Node)), i.Create(ctx, CiliumNode(options.Node))); err != nil {
		return nil, err
	}
	// The name is short, since the paths of the agent's sockets have a limit.
	home, err := os.MkdirTemp(i.dir, "")
	if err != nil {
		return nil, err
	}
	// Otherwise one of the agent's jobs may listen there before another has made the directory.
	if err := os.MkdirAll(filepath.Join(home, "envoy/sockets"), 0o700); err != nil {
		return nil, err
	}
	args, err := i.mount(ctx, home, options)
	if err != nil {
		return nil, err
	}
	name := cmp.Or(options.Name, programName)
	command := exec.Command(i.program(), append(args, "--state-dir="+home, "--lib-dir="+home, fakeDevice)...)
	command.Args = append(command.Args, withoutNode...)
	command.Args[0], command.Dir, command.Env = name, home, i.environment(options.Node)
	// With a session of its own, an agent gets the same share of the CPU as a server with cluster.Options.OwnCPUShares.
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if os.Getuid() == 0 {
		command.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
		chown := func(path string, _ os.DirEntry, err error) error { return cmp.Or(err, os.Chown(path, nobody, nobody)) }
		if err := filepath.WalkDir(home, chown); err != nil {
			return nil, err
		}
	}
	process, err := cluster.StartProcess(name+"-"+filepath.Base(home), i.dir, command)
	if err != nil {
		return nil, err
	}
	return &Agent{Name: name, Process: process}, nil
}

// AwaitSynced waits until the agent has loaded the caches that it needs before it programs a datapath.
func (a *Agent) AwaitSynced(ctx context.Context) error {
	match, err := a.Process.AwaitOutput(ctx, `serving the state at (\S+)\n`)
	if err != nil {
		return err
	}
	a.address = match[1]
	return a.Process.Await(ctx, func() error {
		var isSynced bool
		if err := a.get(ctx, "/synced", &isSynced); err != nil || isSynced {
			return err
		}
		return errors.New("has not synced")
	})
}

// State returns the state of an agent that has synced.
func (a *Agent) State(ctx context.Context) (State, error) {
	var state State
	err := a.get(ctx, "/state", &state)
	return state, err
}

// Stop kills the agent.
func (a *Agent) Stop() { a.Process.Kill() }

var stateClient = &http.Client{Timeout: wait.Timeout, Transport: &http.Transport{IdleConnTimeout: time.Minute}}

func (a *Agent) get(ctx context.Context, path string, into any) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+a.address+path, nil)
	if err != nil {
		return err
	}
	response, err := stateClient.Do(request)
	if err != nil {
		return fmt.Errorf("%s: %w", a.Name, err)
	}
	defer response.Body.Close()
	return json.NewDecoder(response.Body).Decode(into)
}
