// The cluster subcommand: the costs of a whole cluster of Kubernetes' own code, directly and through weir.

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"weir.dev/tests/real/internal/kubemark"
)

const (
	// servicesPerTenNodes is that of ClusterLoader2's load test.
	servicesPerTenNodes = 16
	appReplicas         = 20

	idleTime      = 40 * time.Second
	rolledOutApps = 8
	// These two leave room on two cores at the largest size. On full cores, each program's wait is mostly one for the others.
	rolloutInterval = 12 * time.Second
	restartSpread   = 45 * time.Second
	// forwarderSpread is the interval of a forwarder's checks.
	forwarderSpread = 15 * time.Second
	// startSpread is for a start of the nodes that is not measured.
	startSpread  = 20 * time.Second
	outageTime   = 40 * time.Second
	recoveryTime = time.Minute
	// canaryStride puts a new pod on every fifth node after the outage.
	canaryStride = 5
)

// clusterRun is the state of the benchmark.
type clusterRun struct {
	settings
	plan    clusterPlan
	cluster *kubemark.Cluster
	// table has the rows of this run, without those of the jobs.
	table  tableRun
	tokens []string // of the listeners
	// faults are the checks that failed after a row was measured.
	faults []error
}

// clusterTurn is one side at one size.
type clusterTurn struct {
	*clusterRun
	size int
	side clusterSide
}

func runCluster(ctx context.Context, s settings) error {
	plan, err := readClusterPlan(s)
	if err != nil {
		return err
	}
	if plan.document != "" {
		// A damaged file would otherwise show only after the measurement.
		if _, err := readRuns(plan.document); err != nil {
			return err
		}
	}
	if err := errors.Join(prepareProfiles(s.profiles), kubemark.Isolate()); err != nil {
		return err
	}
	if plan.scrapes != "" {
		if err := os.MkdirAll(plan.scrapes, 0o755); err != nil {
			return fmt.Errorf("CLUSTER_SCRAPES: %w", err)
		}
	}
	if plan.hasAgents() {
		err = runAgentLoad(ctx, s, plan)
	}
	if plan.hasHollowNodes() && ctx.Err() == nil {
		err = errors.Join(err, runHollowNodes(ctx, s, plan))
	}
	return err
}

// runHollowNodes runs every phase but that of the agents.
func runHollowNodes(ctx context.Context, s settings, plan clusterPlan) error {
	began, conditions := time.Now(), currentConditions()
	c, err := kubemark.Start(ctx, kubemark.Shape{Nodes: plan.nodes, Apps: (plan.nodes + 1) / 2, Replicas: appReplicas})
	if err != nil {
		return err
	}
	defer c.Close()
	version, err := c.Admin.Discovery().ServerVersion()
	if err != nil {
		return err
	}
	setup := fmt.Sprintf("kube-apiserver %s, %d hollow nodes with %s pods", version.GitVersion, c.Nodes, thousands(c.Pods()))
	fmt.Printf("`%s` on %s; %s.\nFilled in %.0f s; the logs are in %s.\n", clusterCommand, conditions, setup, time.Since(began).Seconds(), c.Plane.Dir)
	r := &clusterRun{settings: s, plan: plan, cluster: c, table: clusterLayout.newRun(conditions, setup)}
	err = r.runSizes(ctx)
	if len(r.table.Rows) > 0 {
		fmt.Printf("\n%s", clusterLayout.render(r.table))
	}
	fmt.Printf("\nIt took %.0f minutes.\n", time.Since(began).Minutes())
	return errors.Join(append(r.faults, err)...)
}

// runSizes runs the jobs before a larger size adds Services.
func (r *clusterRun) runSizes(ctx context.Context) error {
	for _, size := range r.plan.sizes {
		if err := r.runSize(ctx, size); err != nil {
			return err
		}
		if size == r.plan.nodes {
			if err := r.runJobs(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// runSize returns only the errors that end the benchmark.
func (r *clusterRun) runSize(ctx context.Context, size int) error {
	hasPhases := func(side clusterSide) bool { return len(r.plan.phasesOf(size, side)) > 0 }
	if size > r.plan.nodes && slices.ContainsFunc(r.plan.sides, hasPhases) {
		// No node runs now, so these writes have no watchers.
		if err := errors.Join(r.cluster.AddServices(ctx, size*servicesPerTenNodes/10), r.issueTokens(ctx, size-r.plan.nodes)); err != nil {
			return err
		}
	}
	for _, side := range r.plan.sides {
		if !hasPhases(side) {
			continue
		}
		began := time.Now()
		t := &clusterTurn{clusterRun: r, size: size, side: side}
		if err := t.run(ctx); err != nil {
			t.fail(err)
		}
		if err := errors.Join(r.cluster.Stop(), ctx.Err()); err != nil {
			return err
		}
		fmt.Printf("\n%d nodes, %s: %.0f s in all.\n", size, side.name, time.Since(began).Seconds())
	}
	return nil
}

func (t *clusterTurn) fail(err error) {
	err = fmt.Errorf("%d nodes, %s: %w", t.size, t.side.name, err)
	fmt.Fprintln(os.Stderr, err)
	t.faults = append(t.faults, err)
}

// start starts the side's programs in a stopped cluster.
func (t *clusterTurn) start(ctx context.Context, withNodes bool) error {
	// A new apiserver holds no memory of the last side.
	if err := t.cluster.RestartAPIServer(ctx, 0); err != nil {
		return err
	}
	if err := t.cluster.InstallWeir(ctx, t.side.setup); err != nil {
		return err
	}
	if err := t.cluster.StartForwarders(ctx, scale(t.settings, forwarderSpread)); err != nil {
		return err
	}
	if err := t.startListeners(ctx); err != nil {
		return err
	}
	if withNodes {
		if err := t.cluster.StartNodes(ctx, scale(t.settings, startSpread)); err != nil {
			return err
		}
	}
	return t.cluster.StartControllers(ctx)
}

func (t *clusterTurn) run(ctx context.Context) error {
	phases := t.plan.phasesOf(t.size, t.side)
	if err := t.start(ctx, !slices.Contains(phases, restartPhase)); err != nil {
		return err
	}
	steps := map[string]func(context.Context) error{
		restartPhase: t.restart, idlePhase: t.idle, rolloutPhase: t.rollOut, slicesPhase: t.deliverSlices, outagePhase: t.outage,
	}
	for _, phase := range phases {
		if err := steps[phase](ctx); err != nil {
			return fmt.Errorf("%s: %w", phase, err)
		}
	}
	return nil
}

// restart is also the side's start of its nodes. They have stopped with the last side, and kept their containers.
func (t *clusterTurn) restart(ctx context.Context) error {
	return t.addRow(ctx, restartPhase, func() error { return t.cluster.StartNodes(ctx, scale(t.settings, restartSpread)) }, noPods)
}

func (t *clusterTurn) idle(ctx context.Context) error {
	return t.addRow(ctx, idlePhase, func() error { return sleep(ctx, scale(t.settings, idleTime)) }, noPods)
}

func noPods() ([]time.Duration, error) { return nil, nil }

func (t *clusterTurn) rollOut(ctx context.Context) error {
	var starts []time.Duration
	load := func() (err error) {
		if starts, err = t.cluster.RollOut(ctx, min(rolledOutApps, t.cluster.Apps), scale(t.settings, rolloutInterval)); err != nil {
			return err
		}
		_, err = t.awaitListeners(ctx, func(s listenerStatus) bool { return s.Behind == 0 })
		return err
	}
	return t.addRow(ctx, rolloutPhase, load, func() ([]time.Duration, error) { return starts, nil })
}

// outage comes last, since the balancer stays.
func (t *clusterTurn) outage(ctx context.Context) error {
	if err := t.cluster.StartBalancer(); err != nil {
		return err
	}
	var canaries *kubemark.Canaries
	load := func() (err error) {
		if err := t.cluster.Outage(ctx, scale(t.settings, outageTime)); err != nil {
			return err
		}
		end := time.Now().Add(scale(t.settings, recoveryTime))
		if canaries, err = t.cluster.CreateCanaries(ctx, canaryStride); err != nil {
			return err
		}
		return sleep(ctx, time.Until(end))
	}
	return t.addRow(ctx, outagePhase, load, func() ([]time.Duration, error) { return canaries.Finish(ctx) })
}

// addRow measures load, takes the pods' start times, checks the nodes, and prints and publishes the row.
func (t *clusterTurn) addRow(ctx context.Context, phase string, load func() error, podStarts func() ([]time.Duration, error)) error {
	readiness, err := t.cluster.Readiness(ctx)
	if err != nil {
		return err
	}
	m, err := t.measure(ctx, phase, load)
	if err != nil {
		return err
	}
	starts, errPods := podStarts()
	row := clusterRow{size: t.size, phase: phase, side: t.side.name, measured: m, starts: starts}
	note := func(remark string, err error) {
		if err != nil {
			row.remarks = append(row.remarks, remark)
			t.fail(fmt.Errorf("%s: %w", phase, err))
		}
	}
	note("pods did not start", errPods)
	// After an outage, direct kube-proxies may still back off.
	if phase != outagePhase || t.side.setup != kubemark.Direct {
		note("kube-proxies fell behind", t.cluster.AwaitCurrentProxies(ctx))
	}
	note("nodes did not stay Ready", t.cluster.CheckStayedReady(ctx, readiness))
	note("not served by mirrors", errors.Join(
		t.cluster.CheckSources(kubemark.Kubelet, t.cluster.UsualSource(kubemark.Kubelet)),
		t.cluster.CheckSources(kubemark.KubeProxy, t.cluster.UsualSource(kubemark.KubeProxy)),
	))
	listeners, err := t.awaitListeners(ctx, func(s listenerStatus) bool { return s.Behind == 0 })
	note("listeners fell behind", err)
	if listeners.Passed > 0 {
		note("listeners not served by mirrors", fmt.Errorf("weir has passed %d watches of listeners", listeners.Passed))
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	fmt.Printf("\n%s%s", row.cells(), m.Report())
	if t.listenerCount() > 0 {
		fmt.Printf("    the listeners since their start: %+v\n", listeners)
	}
	// Each row is published at once, so that a later failure loses nothing.
	t.table.Rows = append(t.table.Rows, row.cells())
	return clusterLayout.publishRun(t.plan.document, t.table)
}
