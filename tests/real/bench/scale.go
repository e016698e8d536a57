// The scale subcommand: memory and CPU time for the same work, with more shards and more pods.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const (
	scaleCommand    = "make bench-scale"
	scaleRounds     = 3
	scalePodsOfNode = 20
	// scaleKubelets is the number of nodes in the smallest cluster, so as many updates in a row reach no node twice.
	scaleKubelets = 5_000
	// scaleEvents are those of one round. All rounds and the warm-up stay within the nodes that are watched.
	scaleEvents = 1_000
	// scaleRate is in updates a second.
	scaleRate = 200
	// scaleIdleTime covers several heartbeats.
	scaleIdleTime = 4 * time.Second
	// scaleWarmUpTimeout exceeds the 6 minutes after which a node returns to a feed that has lagged, and a feed's idle time.
	scaleWarmUpTimeout = 9 * time.Minute
)

type scaleCase struct{ pods, shards int }

var scaleCases = []scaleCase{{100_000, 0}, {100_000, 4}, {100_000, 16}, {1_000_000, 4}}

func (c scaleCase) title(s settings) string {
	if c.shards == 0 {
		return thousands(scale(s, c.pods)) + " in one process"
	}
	return fmt.Sprintf("%s over %d shards", thousands(scale(s, c.pods)), c.shards)
}

func (c scaleCase) topology() cluster.Topology {
	if c.shards == 0 {
		return cluster.Topology{}
	}
	return cluster.Topology{Shards: c.shards, Replicas: 2, Proxies: 1}
}

func runScale(ctx context.Context, s settings) error {
	os.Setenv("WEIR_LOCAL_REPLICAS", "none")
	sample, err := newGeneratedPods(scaleKubelets, scalePodsOfNode)
	if err != nil {
		return err
	}
	var output strings.Builder
	out := io.MultiWriter(os.Stdout, &output)
	fmt.Fprintf(out, "`%s` on %s; a generated upstream with pods of %.1f KB.\n", scaleCommand, currentConditions(), float64(sample.meanBytes())/1e3)
	figures := newTable(out, "", "pods", "seconds to load", "KiB for a copy of a pod: counted", "resident", "largest peak of a process, MiB",
		"CPU ms: an idle second", "an event", "a small list", "a resumed watch")
	// A row takes minutes, so a failure does not cost the later ones.
	var errs []error
	for _, c := range scaleCases {
		if !s.parts.MatchString(c.title(s)) {
			continue
		}
		if err := c.addRow(ctx, s, figures); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", c.title(s), err))
		}
	}
	if err := errors.Join(errs...); err != nil || s.document == "" {
		return err
	}
	return publish(s.document, scaleCommand, output.String())
}

func (c scaleCase) addRow(ctx context.Context, s settings, figures table) error {
	pods, err := newGeneratedPods(scale(s, c.pods/scalePodsOfNode), scalePodsOfNode)
	if err != nil {
		return err
	}
	start := time.Now()
	return withGeneratedUpstream(ctx, pods, c.topology(), func(fleet *cluster.Fleet) error {
		loadTime := time.Since(start)
		// The timeout ends the wait for an event that is lost.
		ctx, cancel := context.WithTimeout(ctx, largestTimeout)
		defer cancel()
		r := &scaleRun{settings: s, pods: pods, fleet: fleet, clients: newProxyClients(fleet, resumeConnections)}
		defer r.clients.close()
		// Memory is read when the feed has dropped its list, and before the resumes fill the windows.
		for _, step := range []func(context.Context) error{r.warmUp, r.meterEvents, r.meterLists, r.meterIdle, r.readMemory, r.meterResumes} {
			if err := step(ctx); err != nil {
				return fmt.Errorf("%w\n%s", err, fleet.Proxies[0].Process().Tail())
			}
		}
		copies := float64(pods.Count * max(1, c.topology().Replicas))
		each := func(bytes float64) string { return fmt.Sprintf("%.1f", bytes/copies/1024) }
		figures.add(c.title(s), fmt.Sprintf("%.0f", loadTime.Seconds()), each(r.countedBytes), each(r.residentBytes), int(r.peakBytes>>20),
			millis(r.idle), millis(r.event), millis(r.list), millis(r.resume))
		return nil
	})
}

// scaleRun is the state and the result of one row.
type scaleRun struct {
	settings
	pods    *generatedPods
	fleet   *cluster.Fleet
	clients clientPool

	idle, event, list, resume   time.Duration
	countedBytes, residentBytes float64
	peakBytes                   int64
}

// medianCost discards a first round.
func medianCost(title string, round func() (time.Duration, error)) (time.Duration, error) {
	costs := make(latencies, 1+scaleRounds)
	for n := range costs {
		var err error
		if costs[n], err = round(); err != nil {
			return 0, fmt.Errorf("%s: %w", title, err)
		}
	}
	return costs[1:].p50(), nil
}

// warmUp waits until the stores have their indexes, and follow one feed. Until then a list may be passed through.
func (r *scaleRun) warmUp(ctx context.Context) error {
	err := wait.Within(scaleWarmUpTimeout, func() error {
		if sleep(ctx, time.Second) != nil {
			return nil
		}
		feeds, err := r.fleet.NodeMetric(ctx, "weir_feeds")
		if err != nil {
			return err
		}
		var running float64
		for _, count := range feeds {
			running += count
		}
		if running > 1 {
			return fmt.Errorf("%v feeds are running", running)
		}
		_, err = r.listRound(ctx)
		return err
	})
	return errors.Join(err, ctx.Err())
}

func (r *scaleRun) meterEvents(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watches, err := r.pods.watchNodes(ctx, r.clients, scale(r.settings, scaleKubelets))
	if err != nil {
		return err
	}
	events := scale(r.settings, scaleEvents)
	r.event, err = medianCost("events", func() (time.Duration, error) {
		used, err := meterMembers(r.fleet.Members(), func() error { return r.pods.deliver(ctx, watches, events, scaleRate) })
		return used / time.Duration(events), err
	})
	return err
}

func (r *scaleRun) listRound(ctx context.Context) (time.Duration, error) {
	return meterKubelets(ctx, r.fleet, scale(r.settings, resumingKubelets), func(ctx context.Context, node int) error {
		return r.pods.listNode(ctx, r.clients.pick(node), node, 0)
	})
}

func (r *scaleRun) meterLists(ctx context.Context) (err error) {
	r.list, err = medianCost("lists", func() (time.Duration, error) { return r.listRound(ctx) })
	return err
}

func (r *scaleRun) meterIdle(ctx context.Context) error {
	duration := scale(r.settings, scaleIdleTime)
	used, err := meterMembers(r.fleet.Members(), func() error { return sleep(ctx, duration) })
	r.idle = time.Duration(float64(used) / duration.Seconds())
	return err
}

// readMemory reads the processes that store the pods.
func (r *scaleRun) readMemory(ctx context.Context) error {
	stores := r.fleet.Nodes
	if len(stores) == 0 {
		stores = r.fleet.Proxies
	}
	for _, member := range stores {
		metrics, errMetrics := member.Metrics(ctx)
		peak, errPeak := cluster.PeakResidentBytes(member.Process().PID())
		if err := errors.Join(errMetrics, errPeak); err != nil {
			return err
		}
		r.countedBytes += metrics.Sum("weir_mirror_bytes")
		r.residentBytes += metrics.Sum("process_resident_memory_bytes")
		r.peakBytes = max(r.peakBytes, peak)
	}
	return nil
}

func (r *scaleRun) meterResumes(ctx context.Context) error {
	old := r.pods.Revision()
	err := r.pods.updateUnwatched(ctx, r.clients[0], scale(r.settings, scaleKubelets), recoveryRate)
	if err != nil {
		return err
	}
	last := r.pods.Revision()
	r.resume, err = medianCost("resumed watches", func() (time.Duration, error) {
		return meterKubelets(ctx, r.fleet, scale(r.settings, resumingKubelets), func(ctx context.Context, n int) error {
			// These nodes had the last updates, so their event proves that weir has read through the earlier ones.
			return r.pods.resumeNode(ctx, r.clients.pick(n), (last-1-n)%r.pods.nodes, old)
		})
	})
	return err
}
