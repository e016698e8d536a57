// The load of the phase agents in which pods come and go, and every agent receives the changes.

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/cilium"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/kubemark"
)

const (
	changesLoad    = "pods come and go"
	changeInterval = time.Second / 8
	changesTime    = 20 * time.Second

	endpointsResource, slicesResource = "ciliumendpoints.cilium.io", "endpointslices.discovery.k8s.io"
	churnedServices                   = 10
	// firstChurnedPod is beyond the pods that fill the cluster.
	firstChurnedPod = 10_000
)

// podChurn makes the writes that agents see of pods: each pod gets a CiliumEndpoint, enters an EndpointSlice, and leaves both.
type podChurn struct {
	plugin *cilium.Installation
	writes int
}

// run writes at the interval for as long as isDue holds, and returns the starts of the writes by resource.
func (p *podChurn) run(ctx context.Context, interval time.Duration, isDue func(written int) bool) (map[string][]time.Time, error) {
	starts, began := map[string][]time.Time{}, time.Now()
	for n := 0; isDue(n); n++ {
		start := time.Now()
		resource, err := p.write(ctx)
		starts[resource] = append(starts[resource], start)
		if err := errors.Join(err, sleep(ctx, time.Until(began.Add(time.Duration(n+1)*interval)))); err != nil {
			return nil, err
		}
	}
	return starts, nil
}

func (p *podChurn) write(ctx context.Context) (resource string, err error) {
	pod, step := p.writes/4, p.writes%4
	p.writes++
	switch step {
	case 0:
		return endpointsResource, p.plugin.CreateEndpoint(ctx, firstChurnedPod+pod)
	case 2:
		return endpointsResource, p.plugin.DeleteEndpoint(ctx, firstChurnedPod+pod)
	default:
		return slicesResource, p.plugin.ChangeSlice(ctx, pod%churnedServices, p.writes)
	}
}

// writeCores returns the cores that the apiserver needs for the writes alone, with its idle cost.
func (r *agentsRun) writeCores(ctx context.Context, interval time.Duration) (float64, error) {
	m, err := r.cluster.Measure(func() error {
		_, err := r.pods.run(ctx, interval, func(written int) bool { return written < scale(r.settings, int(changesTime/interval)) })
		return err
	})
	if err != nil {
		return 0, err
	}
	return m.CPU[kubemark.APIServer].Seconds() / m.Elapsed.Seconds(), nil
}

// followPods leaves out the side managed, which differs only in how a watch opens.
func (r *agentsRun) followPods(ctx context.Context) error {
	if err := r.plugin.Fill(ctx, cilium.Shape{Nodes: 1, Identities: 1, Endpoints: churnedServices, Services: churnedServices}); err != nil {
		return err
	}
	// A first round starts the apiserver's caches.
	_, errFirst := r.pods.run(ctx, changeInterval, func(written int) bool { return written < 8 })
	writeCores, err := r.writeCores(ctx, changeInterval)
	if err := errors.Join(errFirst, err); err != nil {
		return err
	}
	for _, side := range r.sides {
		if side.setup.IsManaged {
			continue
		}
		var eventBytes int
		err := r.onSide(ctx, side, len(r.tokens), func(ctx context.Context) (err error) {
			eventBytes, err = r.deliverChanges(ctx, side, writeCores)
			return err
		})
		if err == nil && side.setup != kubemark.Direct {
			err = r.judgeChanges(ctx, eventBytes)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *agentsRun) changesRound() sliceRound {
	return sliceRound{scale(r.settings, int(changesTime/changeInterval)), changeInterval}
}

// deliverChanges adds a row, and returns the mean size of an event on the wire.
func (r *agentsRun) deliverChanges(ctx context.Context, side clusterSide, writeCores float64) (eventBytes int, err error) {
	fleet, err := r.startFollowers(ctx)
	if err != nil {
		return 0, err
	}
	round := r.changesRound()
	deliveries := int64(round.changes * len(r.tokens))
	var writes map[string][]time.Time
	m, err := r.scraper.measure(ctx, scrapedRow{len(r.tokens), "agent-changes", side.name}, func() error {
		var group errgroup.Group
		if side.setup != kubemark.Direct {
			group.Go(func() error { return r.checkFleetIsLight(ctx, time.Duration(round.changes)*round.interval) })
		}
		group.Go(func() (err error) {
			writes, err = r.pods.run(ctx, round.interval, func(written int) bool { return written < round.changes })
			return err
		})
		if err := group.Wait(); err != nil {
			return err
		}
		return r.cluster.Await(ctx, "the events", func() error {
			if got := fleet.events.Load(); got != deliveries && fleet.err() == nil {
				return fmt.Errorf("%d of %d have arrived", got, deliveries)
			}
			return nil
		})
	})
	if err := errors.Join(err, fleet.err()); err != nil {
		return 0, err
	}
	r.addRow(agentsRow{load: changesLoad, side: side.name, agents: len(r.tokens), measured: m, waits: fleet.delays(writes)}, writeCores)
	r.checkSources(side, fleet)
	return int(fleet.wireBytes.Load() / deliveries), nil
}

// startFollowers reads only the kinds whose objects change.
func (r *agentsRun) startFollowers(ctx context.Context) (*standIns, error) {
	fleet := newStandIns()
	err := inParallel(len(r.tokens), 4, func(node int) error {
		requests := slices.DeleteFunc(cilium.PlainLists.Requests(cilium.NodeName(node)), func(request cilium.Request) bool {
			return !strings.Contains(request.Path, "?") || request.Resource() != endpointsResource && request.Resource() != slicesResource
		})
		return fleet.start(ctx, node, r.cluster.AgentEndpoint(node), r.tokens[node], requests)
	})
	if err != nil {
		return nil, err
	}
	// The start has made the fleet heavy, and has left garbage.
	return fleet, sleep(ctx, settleTime)
}

// checkFleetIsLight keeps another client active, without which weir would limit nobody. It fails the benchmark if weir takes the agents
// for a heavy client in the middle of that time.
func (r *agentsRun) checkFleetIsLight(ctx context.Context, length time.Duration) error {
	const (
		interval = time.Second / 2
		// connections are enough to reach every process of weir.
		connections = 8
		list        = "/api/v1/services?resourceVersion=0&fieldSelector=metadata.name%3Dkubernetes"
	)
	var others errgroup.Group
	end := time.Now().Add(length)
	for node := range connections {
		others.Go(func() error {
			other := client.New(r.cluster.AgentEndpoint(node), cluster.AdminToken, "other/1").WithAccept(client.Protobuf)
			defer other.Close()
			for time.Now().Before(end) {
				_, err := other.Write(ctx, http.MethodGet, list, nil)
				if err := errors.Join(err, sleep(ctx, interval)); err != nil {
					return err
				}
			}
			return nil
		})
	}
	errSleep := sleep(ctx, length/2)
	heavy, errMetric := r.cluster.WeirMetric(ctx, "weir_client_connections_heavy")
	if heavy > 0 {
		r.faults = append(r.faults, fmt.Errorf("%.0f connections were heavy while they only received events", heavy))
	}
	return errors.Join(errSleep, errMetric, others.Wait())
}

// judgeChanges compares the last row with the direct one, and with weir-floor.
func (r *agentsRun) judgeChanges(ctx context.Context, eventBytes int) error {
	row := r.rows[len(r.rows)-1]
	floor, err := floorTime(ctx, r.floor, r.cluster.Plane.Dir, row.agents, r.changesRound(), eventBytes)
	if err != nil {
		return fmt.Errorf("weir-floor: %w", err)
	}
	fmt.Printf("    weir-floor takes %.1f s for as many events of %d bytes\n", floor.Seconds(), eventBytes)
	if direct, isMeasured := r.directRow(changesLoad); isMeasured {
		goal := max((direct.apiserver()-row.apiserver())/3, 2*floor)
		fmt.Printf("    goal: weir takes a third of what it saves, or twice the time of weir-floor, so %.1f s: %s\n", goal.Seconds(), verdict(row.weir() <= goal))
	}
	return nil
}
