// The load of the phase agents in which every agent starts, and reads all objects.

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/cilium"
	"weir.dev/tests/real/internal/kubemark"
)

const (
	agentRolloutLoad = "rollout"
	streamingLoad    = "rollout with streaming lists"
	realAgentsLoad   = "rollout of real agents"
	// agentInterval leaves room on two cores when the agents read directly.
	agentInterval = 500 * time.Millisecond
	// rolloutChangeInterval keeps weir from reusing all of its compressed lists.
	rolloutChangeInterval = 500 * time.Millisecond
)

// rollOut gives each side a weir that has just started.
func (r *agentsRun) rollOut(ctx context.Context) error {
	shape := agentsShape
	for _, count := range []*int{&shape.Nodes, &shape.Identities, &shape.Endpoints, &shape.Services, &shape.Policies} {
		*count = scale(r.settings, *count)
	}
	if err := r.plugin.Fill(ctx, shape); err != nil {
		return err
	}
	if err := r.startCaches(ctx); err != nil {
		return err
	}
	writeCores, err := r.writeCores(ctx, rolloutChangeInterval)
	if err != nil {
		return err
	}
	for _, side := range r.sides {
		err := r.onSide(ctx, side, shape.Nodes, func(ctx context.Context) error {
			if err := r.restartStandIns(ctx, side, cilium.PlainLists, writeCores); err != nil || side.setup.IsManaged {
				return err
			}
			// The real agents are no headline, but they check the stand-ins.
			if err := r.restartRealAgents(ctx, side, writeCores); err != nil || r.plan.onlyHeadlines {
				return err
			}
			return r.restartStandIns(ctx, side, cilium.StreamingLists, writeCores)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// startCaches spares the first side the cost of the apiserver's caches of custom resources, which start with their first read.
func (r *agentsRun) startCaches(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return newStandIns().start(ctx, 0, r.cluster.AgentEndpoint(0), r.tokens[0], cilium.PlainLists.Requests(cilium.NodeName(0)))
}

// measureWithWrites lets pods come and go for as long as the load runs.
func (r *agentsRun) measureWithWrites(ctx context.Context, row scrapedRow, load func() error) (*kubemark.Measurement, error) {
	if err := sleep(ctx, settleTime); err != nil {
		return nil, err
	}
	return r.scraper.measure(ctx, row, func() error {
		var isOver atomic.Bool
		var writer errgroup.Group
		writer.Go(func() error {
			_, err := r.pods.run(ctx, rolloutChangeInterval, func(int) bool { return !isOver.Load() })
			return err
		})
		err := load()
		isOver.Store(true)
		return errors.Join(err, writer.Wait())
	})
}

func (r *agentsRun) restartStandIns(ctx context.Context, side clusterSide, recording cilium.Recording, writeCores float64) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	fleet, count := newStandIns(), r.cluster.Nodes
	var mu sync.Mutex
	var waits latencies
	load, scraped := agentRolloutLoad, scrapedRow{count, "agent-rollout", side.name}
	if recording == cilium.StreamingLists {
		load, scraped.load = streamingLoad, "agent-rollout-streaming"
	}
	m, err := r.measureWithWrites(ctx, scraped, func() error {
		return sendOpenLoop(ctx, sliceRound{count, agentInterval}.offsets(), func(node int, due time.Time) {
			if err := fleet.start(ctx, node, r.cluster.AgentEndpoint(node), r.tokens[node], recording.Requests(cilium.NodeName(node))); err != nil {
				fleet.fail(err)
			}
			mu.Lock()
			defer mu.Unlock()
			waits = append(waits, time.Since(due))
		})
	})
	for resource, count := range map[string]int{endpointsResource: agentsShape.Endpoints, slicesResource: agentsShape.Services} {
		if fewest := fleet.fewestObjects(resource); err == nil && fewest < scale(r.settings, count) {
			err = fmt.Errorf("an agent has started with only %d %s", fewest, resource)
		}
	}
	if err := errors.Join(err, fleet.err()); err != nil {
		return err
	}
	row := r.addRow(agentsRow{load: load, side: side.name, agents: count, measured: m, waits: waits}, writeCores)
	r.checkSources(side, fleet)
	if direct, isMeasured := r.directRow(row.load); isMeasured && side.setup != kubemark.Direct {
		goal := direct.apiserver() / 20
		fmt.Printf("    goal: the apiserver and weir take a twentieth of the direct time, so %.1f s: %s\n", goal.Seconds(), verdict(row.apiserver()+row.weir() <= goal))
	}
	return nil
}

// restartRealAgents starts one at a time, and stops it once it has synced. It follows restartStandIns.
func (r *agentsRun) restartRealAgents(ctx context.Context, side clusterSide, writeCores float64) error {
	standIns, count := r.rows[len(r.rows)-1], scale(r.settings, realAgents)
	var waits latencies
	m, err := r.measureWithWrites(ctx, scrapedRow{count, "agent-rollout-real", side.name}, func() error {
		for node := range count {
			began := time.Now()
			agent, err := r.plugin.StartAgent(ctx, node, r.cluster.AgentEndpoint(node))
			if err != nil {
				return err
			}
			err = agent.AwaitSynced(ctx)
			waits = append(waits, time.Since(began))
			if agent.Stop(); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	row := r.addRow(agentsRow{load: realAgentsLoad, side: side.name, agents: count, measured: m, waits: waits}, writeCores)
	if side.setup != kubemark.Direct {
		return nil
	}
	ratio := (standIns.apiserver().Seconds() / float64(standIns.agents)) / (row.apiserver().Seconds() / float64(row.agents))
	fmt.Printf("    a stand-in costs the apiserver %.2f times as much as a real agent\n", ratio)
	// In a quick trial, the costs are within the noise.
	if r.percent == 100 && (ratio > maxCostRatio || ratio < 1/maxCostRatio) {
		r.faults = append(r.faults, fmt.Errorf("a stand-in costs %.2f times as much as a real agent, so it does not stand for one", ratio))
	}
	return nil
}
