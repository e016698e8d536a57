// The phase agents of the cluster subcommand: the agents of a network plugin follow pods that come and go, and are rolled out. It has a
// cluster and a table of its own.

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir.dev/tests/real/internal/cilium"
	"weir.dev/tests/real/internal/kubemark"
)

const (
	// agentsSection marks the table in the document.
	agentsSection = "CLUSTER_PHASES=" + agentsPhase + " " + clusterCommand

	followingAgents  = 1_000
	restartingAgents = 200
	realAgents       = 20
	// maxCostRatio is how far a stand-in's cost at the apiserver may be from a real agent's, in either direction.
	maxCostRatio = 1.5

	// settleTime keeps the start or the end of a fleet out of the next measurement.
	settleTime = 3 * time.Second

	// mirrorSource stands for every response from a mirror.
	mirrorSource = "mirror"
)

// agentsShape has the objects that each agent of the rollout reads.
var agentsShape = cilium.Shape{Nodes: restartingAgents, Identities: 500, Endpoints: 3_000, Services: 1_000, Policies: 100}

var agentsLayout = tableLayout{
	command: agentsSection,
	names:   []string{"agents", "load", "side"},
	figures: slices.Concat([]string{"apiserver: CPU s"}, priceColumns, []string{"idle weir: CPU s", "wait in ms: median", "99th percentile"}),
	loads:   []string{agentRolloutLoad, realAgentsLoad, streamingLoad, changesLoad},
}

// agentsRun is the state of the phase.
type agentsRun struct {
	settings
	plan    clusterPlan
	cluster *kubemark.Cluster
	scraper scraper
	plugin  *cilium.Installation
	pods    *podChurn
	tokens  []string // by node
	// sides has the side direct first.
	sides []clusterSide
	// idleCores is the use of the running weir without agents, which is mostly that of the forwarders' checks.
	idleCores float64
	rows      []agentsRow
	// faults are the checks that failed after a row was measured.
	faults []error
}

type agentsRow struct {
	load, side string
	agents     int
	// measured has the apiserver's CPU time without that of the writes.
	measured *kubemark.Measurement
	waits    latencies
	// idle is the part of weir's CPU time that it takes without agents too.
	idle time.Duration
}

func runAgentLoad(ctx context.Context, s settings, plan clusterPlan) error {
	began, conditions := time.Now(), currentConditions()
	c, err := kubemark.StartEmpty(ctx, scale(s, followingAgents))
	if err != nil {
		return err
	}
	defer c.Close()
	version, err := c.Admin.Discovery().ServerVersion()
	if err != nil {
		return err
	}
	fmt.Printf("The logs of the agents' cluster are in %s.\n", c.Plane.Dir)
	r := &agentsRun{settings: s, plan: plan, cluster: c, scraper: scraper{c, plan.scrapes}}
	if err := r.install(ctx); err != nil {
		return err
	}
	// The changes come first, since 1,000 agents would take minutes to read the objects of the rollout.
	if err := r.followPods(ctx); err != nil {
		return fmt.Errorf("pods come and go: %w", err)
	}
	if err := r.rollOut(ctx); err != nil {
		return fmt.Errorf("rollout of the agents: %w", err)
	}
	run := agentsLayout.newRun(conditions, "kube-apiserver "+version.GitVersion)
	for _, row := range r.rows {
		run.Rows = append(run.Rows, row.cells())
	}
	fmt.Printf("\n%s\nThe agents took %.0f minutes.\n", agentsLayout.render(run), time.Since(began).Minutes())
	if len(r.faults) > 0 {
		return errors.Join(r.faults...)
	}
	return agentsLayout.publishRun(plan.document, run)
}

func (r *agentsRun) install(ctx context.Context) (err error) {
	preloads, err := cilium.Preloads()
	if err != nil {
		return err
	}
	for _, side := range r.plan.sides {
		if side.setup != kubemark.Direct {
			side.setup.AgentPreload = strings.Join(preloads, ",")
		}
		if !side.setup.LeavesNodes {
			r.sides = append(r.sides, side)
		}
	}
	if r.plugin, err = cilium.Install(ctx, r.cluster.Plane); err != nil {
		return err
	}
	r.pods, r.tokens = &podChurn{plugin: r.plugin}, make([]string, r.cluster.Nodes)
	return inParallel(len(r.tokens), 4, func(node int) (err error) {
		r.tokens[node], err = r.plugin.Token(ctx, node)
		return err
	})
}

// onSide runs a turn with the side's weir and the forwarders of so many nodes. The turn's context ends before they do.
func (r *agentsRun) onSide(ctx context.Context, side clusterSide, nodes int, turn func(context.Context) error) (err error) {
	defer func() { err = errors.Join(err, r.cluster.Stop()) }()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r.cluster.Nodes = nodes
	if err := r.cluster.InstallWeir(ctx, side.setup); err != nil {
		return err
	}
	if err := r.cluster.StartForwarders(ctx, scale(r.settings, forwarderSpread)); err != nil {
		return err
	}
	if r.idleCores, err = r.measureIdleWeir(ctx); err != nil {
		return err
	}
	if err := turn(ctx); err != nil {
		return fmt.Errorf("%s: %w", side.name, err)
	}
	return nil
}

// measureIdleWeir returns weir's cores during one check of each forwarder.
func (r *agentsRun) measureIdleWeir(ctx context.Context) (float64, error) {
	if r.cluster.Setup == kubemark.Direct {
		return 0, nil
	}
	interval := func() error { return sleep(ctx, scale(r.settings, forwarderSpread)) }
	// A new forwarder checks the apiserver once. A real one has done that long before a rollout of the agents.
	if err := interval(); err != nil {
		return 0, err
	}
	used, elapsed, err := meterCPU([][]int{r.cluster.PIDs(kubemark.Weir)}, interval)
	return used[0].Seconds() / elapsed.Seconds(), err
}

// addRow takes the cores that the same writes cost the apiserver without agents. It returns the completed row.
func (r *agentsRun) addRow(row agentsRow, writeCores float64) agentsRow {
	m := row.measured
	m.CPU[kubemark.APIServer] -= time.Duration(writeCores * float64(m.Elapsed))
	row.idle = time.Duration(r.idleCores * float64(m.Elapsed))
	r.rows = append(r.rows, row)
	fmt.Printf("\n%s%s", row.cells(), m.Report())
	return row
}

// directRow returns a load's row of the side direct, unless that side was not selected.
func (r *agentsRun) directRow(load string) (agentsRow, bool) {
	n := slices.IndexFunc(r.rows, func(row agentsRow) bool { return row.load == load && row.side == "direct" })
	if n < 0 {
		return agentsRow{}, false
	}
	return r.rows[n], true
}

// checkSources fails the benchmark unless mirrors have served every read of the large kinds.
func (r *agentsRun) checkSources(side clusterSide, fleet *standIns) {
	if side.setup == kubemark.Direct {
		return
	}
	for resource, sources := range fleet.sources {
		if sources[mirrorSource] == sum(sources) {
			continue
		}
		fmt.Printf("    the reads of %s were answered by: %s\n", resource, percentages(sources))
		if strings.HasPrefix(resource, "cilium") || resource == "services" || resource == slicesResource {
			r.faults = append(r.faults, fmt.Errorf("%s: no mirror served some reads of %s", side.name, resource))
		}
	}
}

func (row agentsRow) apiserver() time.Duration { return row.measured.CPU[kubemark.APIServer] }

// weir returns the CPU time that the agents have added to weir's.
func (row agentsRow) weir() time.Duration { return row.measured.CPU[kubemark.Weir] - row.idle }

func (row agentsRow) cells() runRow {
	idle := noFigure
	if row.idle > 0 {
		idle = fmt.Sprintf("%.1f", row.idle.Seconds())
	}
	return runRow{
		Names: []string{thousands(row.agents), row.load, row.side},
		Figures: slices.Concat(
			[]string{cpuCell(row.measured, kubemark.APIServer)}, priceCells(row.measured),
			[]string{idle, millis(row.waits.p50()), millis(row.waits.p99())},
		),
	}
}
