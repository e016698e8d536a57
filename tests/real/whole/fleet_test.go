// The job whole-fleet: `weir bench fleet` must send as many requests as hollow nodes of the same shape.

package whole

import (
	"fmt"
	"math"
	"net/url"
	"strconv"
	"testing"
	"time"

	"weir.dev/tests/real/internal/benchrun"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/kubemark"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

const (
	// fleetTolerance is the largest relative error of a phase's requests.
	fleetTolerance = 0.1
	fleetPhaseTime = 30 * time.Second
	// fleetReplicas gives a node ten pods of apps, as in `make bench-cluster`.
	fleetReplicas  = 20
	statusInterval = 5 * time.Minute
)

// nodeLoad is what nodes send in each phase.
type nodeLoad struct {
	firstStart, steady, perPod, restart float64
	// restartCPU is the apiserver's.
	restartCPU time.Duration
}

func TestFleet(t *testing.T) {
	nodes := modes.Count(t, "WEIR_NODES", 24, 24)
	c, err := kubemark.Start(t.Context(), kubemark.Shape{Nodes: nodes, Apps: (nodes + 1) / 2, Replicas: fleetReplicas})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	sides := []struct {
		name  string
		setup kubemark.Setup
	}{{"direct", kubemark.Direct}, {"weir", kubemark.Kubeadm}}
	// All hollow nodes come first, so that they do not see the fleet's objects.
	ofHollowNodes := map[kubemark.Setup]nodeLoad{}
	for _, side := range sides {
		t.Run("hollow-"+side.name, func(t *testing.T) {
			ofHollowNodes[side.setup] = (&phase{T: t, Cluster: c, ctx: t.Context()}).loadOfHollowNodes(side.setup)
		})
	}
	for _, side := range sides {
		t.Run("fleet-"+side.name, func(t *testing.T) {
			p := &phase{T: t, Cluster: c, ctx: t.Context()}
			got, want := p.loadOfFleet(side.setup), ofHollowNodes[side.setup]
			p.checkNear("the requests of the first start", got.firstStart, want.firstStart)
			p.checkNear("the requests of the steady phase", got.steady, want.steady)
			p.checkNear("the requests for a pod", got.perPod, want.perPod)
			p.checkNear("the requests of the restart", got.restart, want.restart)
			p.Logf("the apiserver's CPU time in the restart: %s, with hollow nodes %s", got.restartCPU, want.restartCPU)
		})
	}
}

// fleetSpread lets as many nodes start in a second as `make bench-cluster` does.
func (p *phase) fleetSpread() time.Duration { return time.Duration(p.Nodes) * 300 * time.Millisecond }

// install gives the side a new apiserver, which holds no memory of the last one.
func (p *phase) install(setup kubemark.Setup) {
	p.must(p.Stop())
	p.must(p.RestartAPIServer(p.ctx, 0))
	p.must(p.InstallWeir(p.ctx, setup))
}

func (p *phase) loadOfHollowNodes(setup kubemark.Setup) nodeLoad {
	p.install(setup)
	p.must(p.StartForwarders(p.ctx, p.fleetSpread()/2))
	start := func() error { return p.StartNodes(p.ctx, p.fleetSpread()) }
	first := p.measure(start)
	for _, program := range programs {
		p.must(p.CheckSources(program, p.UsualSource(program)))
	}
	p.must(p.StartControllers(p.ctx))
	idle := p.measure(func() error {
		wait.Sleep(p.ctx, fleetPhaseTime)
		return p.ctx.Err()
	})
	const rolledOutApps = 2
	rollout := p.measure(func() error {
		_, err := p.RollOut(p.ctx, rolledOutApps, 6*time.Second)
		return err
	})
	// The fleet has no controllers either.
	p.StopControllersAndNodes()
	restart := p.measure(start)
	// These nodes are too young to renew a watch or to report their status, so those are added at their mean rates.
	later := p.renewalsPerSecond(first.NodeRequests) + float64(p.Nodes)/statusInterval.Seconds()
	isOfPod := func(r kubemark.NodeRequest) bool { return !isHeartbeat(r) }
	isNoStatus := func(r kubemark.NodeRequest) bool { return r.Resource != "nodes/status" }
	return nodeLoad{
		firstStart: float64(len(first.NodeRequests)),
		restart:    float64(len(restart.NodeRequests)),
		restartCPU: restart.CPU[kubemark.APIServer],
		steady:     count(idle.NodeRequests, isNoStatus) + later*fleetPhaseTime.Seconds(),
		perPod:     count(rollout.NodeRequests, isOfPod) / (rolledOutApps * fleetReplicas),
	}
}

func isHeartbeat(r kubemark.NodeRequest) bool {
	return r.Resource == "leases" || r.Resource == "nodes/status"
}

func count(requests []kubemark.NodeRequest, matches func(kubemark.NodeRequest) bool) (count float64) {
	for _, r := range requests {
		if matches(r) {
			count++
		}
	}
	return count
}

// renewalsPerSecond is the rate at which these watches will time out.
func (p *phase) renewalsPerSecond(requests []kubemark.NodeRequest) (rate float64) {
	for _, r := range requests {
		if !r.IsOpenedWatch() {
			continue
		}
		target, err := url.Parse(r.URI)
		p.must(err)
		seconds, err := strconv.Atoi(target.Query().Get("timeoutSeconds"))
		p.must(err)
		rate += 1 / float64(seconds)
	}
	return rate
}

func (p *phase) loadOfFleet(setup kubemark.Setup) nodeLoad {
	p.install(setup)
	kubeconfig, err := p.Plane.WriteKubeconfig("fleet", p.Endpoint(), cluster.AdminToken)
	p.must(err)
	// The endpoint is in this test's own network namespace.
	run, err := benchrun.Start(p.ctx, cluster.WeirBinary(), p.Plane.Dir, "fleet", "--kubeconfig", kubeconfig, "--i-own-this-cluster", "--no-metrics",
		"--node-certificates", "--agents=0", "--immutable=0", "--pod-starts=3", fmt.Sprint("--nodes=", p.Nodes),
		fmt.Sprint("--pods-per-node=", p.Pods()/p.Nodes), fmt.Sprint("--services=", p.Apps), fmt.Sprint("--namespaces=", kubemark.Teams),
		fmt.Sprintf("--duration=%dms", fleetPhaseTime.Milliseconds()), fmt.Sprintf("--restart-over=%dms", p.fleetSpread().Milliseconds()))
	p.must(err)
	defer run.Close()
	var last *kubemark.Measurement
	for range 4 {
		p.must(benchrun.WithSigner(p.ctx, p.Plane, p.Plane.A.Direct(), run.Prepare))
		last = p.measure(run.Measure)
	}
	report := run.Finish()
	p.must(report.Err())
	p.Log("\n" + report.Output)
	var requests [4]float64
	for n, row := range report.Rows {
		requests[n] = float64(row.Figure("requests of the nodes"))
		if row.Failed() > 0 {
			p.Errorf("%s: %v", row.What, row.Failures)
		}
	}
	restart := report.Rows[3]
	if mirrored := restart.Figure("requests that a mirror answered"); setup != kubemark.Direct && mirrored < restart.Count/2 {
		p.Errorf("mirrors served %d of %d watches", mirrored, restart.Count)
	}
	perPod := (requests[2] - requests[1]) / float64(report.Rows[2].Figure("pods"))
	return nodeLoad{firstStart: requests[0], restart: requests[3], steady: requests[1], perPod: perPod, restartCPU: last.CPU[kubemark.APIServer]}
}

func (p *phase) checkNear(what string, got, want float64) {
	p.Helper()
	text := fmt.Sprintf("%s: %.1f, with hollow nodes %.1f (%+.1f %%)", what, got, want, 100*(got/want-1))
	if math.Abs(got/want-1) <= fleetTolerance {
		p.Log(text)
	} else {
		p.Error(text)
	}
}
