// Package whole counts the requests that a whole cluster with hollow nodes sends the apiserver through weir. This file has the
// cluster of the tests, and the checks that end every phase.
package whole

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"weir.dev/tests/real/internal/kubemark"
	"weir.dev/tests/real/internal/modes"
)

var shared struct {
	*kubemark.Cluster
	// isHealthy is set while the cluster runs, and its last phase has passed.
	isHealthy bool
}

func TestMain(m *testing.M) {
	if err := kubemark.Isolate(); err != nil {
		fmt.Fprintln(os.Stderr, "a whole cluster needs root, iproute2 and nftables:", err)
		os.Exit(1)
	}
	code := m.Run()
	if shared.Cluster != nil {
		shared.Close()
	}
	os.Exit(code)
}

// phase is a test's turn with the running cluster.
type phase struct {
	*testing.T
	*kubemark.Cluster
	ctx       context.Context
	readiness kubemark.Readiness
}

// runPhase runs a subtest. It starts weir and the nodes anew, unless the last phase has passed with the same setup. After the
// subtest's own steps, all nodes must work through their usual server.
func runPhase(t *testing.T, name string, setup kubemark.Setup, steps func(*phase)) {
	t.Run(name, func(t *testing.T) {
		ctx, cancel := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
		defer cancel()
		p := &phase{T: t, Cluster: startOnce(ctx, t), ctx: ctx}
		isReused := shared.isHealthy && p.Setup == setup
		shared.isHealthy = false
		if !isReused {
			p.deploy(setup)
		}
		var err error
		p.readiness, err = p.Readiness(ctx)
		p.must(err)
		// The last heartbeat before a fault counts too.
		defer p.logHeartbeats(time.Now().Add(-heartbeatInterval))
		steps(p)
		p.checkNodesWork()
		for _, program := range programs {
			p.checkAt(program, p.usualSources(program)...)
		}
		shared.isHealthy = !t.Failed()
	})
}

var (
	programs = []kubemark.Caller{kubemark.Kubelet, kubemark.KubeProxy}
	// atWeir includes passed watches: weir passes a watch that resumes from below its window.
	atWeir = []kubemark.Source{kubemark.FromMirror, kubemark.PassedThrough}
)

func startOnce(ctx context.Context, t *testing.T) *kubemark.Cluster {
	if shared.Cluster == nil {
		nodes := modes.Count(t, "WEIR_NODES", 24, 24)
		c, err := kubemark.Start(ctx, kubemark.Shape{Nodes: nodes, Apps: (nodes + 1) / 2, Replicas: 4})
		if err != nil {
			t.Fatal(err)
		}
		t.Log("the logs are in", c.Plane.Dir)
		shared.Cluster = c
	}
	return shared.Cluster
}

func (p *phase) deploy(setup kubemark.Setup) {
	const spread = 10 * time.Second
	p.must(p.Stop())
	p.must(p.InstallWeir(p.ctx, setup))
	p.must(p.StartForwarders(p.ctx, spread/2))
	p.must(p.StartNodes(p.ctx, spread))
	p.must(p.StartControllers(p.ctx))
	// An earlier phase that has failed may have left nodes NotReady.
	p.must(p.Await(p.ctx, "ready nodes", func() error { return p.CheckSchedulable(p.ctx) }))
	for _, program := range programs {
		p.must(p.CheckSources(program, p.UsualSource(program)))
	}
	p.Logf("%d nodes have %d pods and %d watches", p.Nodes, p.Pods(), p.Watches)
}

func (p *phase) usualSources(program kubemark.Caller) []kubemark.Source {
	if p.UsesWeir(program) {
		return atWeir
	}
	return []kubemark.Source{kubemark.FromAPIServer}
}

func (p *phase) must(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

// measure runs a step, and logs its details.
func (p *phase) measure(step func() error) *kubemark.Measurement {
	p.Helper()
	m, err := p.Measure(step)
	p.must(err)
	p.Log("\n" + m.Report())
	return m
}

// checkNodesWork fails unless every node starts a new pod, has a current kube-proxy, and has been Ready throughout the phase.
func (p *phase) checkNodesWork() {
	p.Helper()
	canaries, err := p.CreateCanaries(p.ctx, 1)
	p.must(err)
	_, err = canaries.Finish(p.ctx)
	p.must(err)
	p.must(p.AwaitCurrentProxies(p.ctx))
	p.must(p.CheckStayedReady(p.ctx, p.readiness))
}

const heartbeatInterval = 10 * time.Second

// logHeartbeats shows how close a node came to the 50 s after which it is NotReady.
func (p *phase) logHeartbeats(since time.Time) {
	requests, err := p.NodeRequestsSince(since)
	p.must(err)
	var longest time.Duration
	last := map[string]time.Time{}
	for _, r := range requests {
		if r.Resource != "leases" || r.Verb != "put" || r.Code != http.StatusOK {
			continue
		}
		if before, found := last[r.Node]; found {
			longest = max(longest, r.Start.Add(r.Wait).Sub(before))
		}
		last[r.Node] = r.Start.Add(r.Wait)
	}
	p.Logf("the longest time between two heartbeats of a node: %.0f s", longest.Seconds())
}

func (p *phase) checkAt(program kubemark.Caller, sources ...kubemark.Source) {
	p.Helper()
	if err := p.CheckSources(program, sources...); err != nil {
		p.Error(err)
	}
}

// awaitMove waits until the programs of all nodes watch at one of the sources, and every node has sent a heartbeat since.
func (p *phase) awaitMove(moving []kubemark.Caller, sources ...kubemark.Source) error {
	for _, program := range moving {
		if err := p.Await(p.ctx, "the forwarders' move", func() error { return p.CheckSources(program, sources...) }); err != nil {
			return err
		}
	}
	return p.AwaitHeartbeats(p.ctx, time.Now())
}
