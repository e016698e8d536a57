// The recovery subcommand: the CPU time of a failover and of a resumed watch, beside that of the usual work.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const (
	recoveryCommand = "make bench-recovery"
	recoveryRounds  = 3
	// recoveryRate is in updates a second.
	recoveryRate = 1_000
	// maxRecoveryRatio is the goal of every row.
	maxRecoveryRatio = 2

	// missedUpdates are those of the minute between two bookmarks.
	missedUpdates     = 60 * largestWriteRate
	resumingKubelets  = 500
	resumeConnections = 50

	updateSeconds = 4
	pauseDuration = 3 * time.Second
	// rejoinTime lets a paused node catch up and reconnect before the next round.
	rejoinTime = 5 * time.Second
)

type recoveryRun struct {
	settings
	pods    *generatedPods
	figures table
	// verdicts has a line for each row. It is printed, but not published.
	verdicts strings.Builder
}

func runRecovery(ctx context.Context, s settings) error {
	// The timeout ends the wait for an event that is lost.
	ctx, cancel := context.WithTimeout(ctx, 2*largestTimeout)
	defer cancel()
	os.Setenv("WEIR_LOCAL_REPLICAS", "none")
	pods, err := newGeneratedPods(scale(s, largestNodes), podsOfEachNode)
	if err != nil {
		return err
	}
	var output strings.Builder
	out := io.MultiWriter(os.Stdout, &output)
	fmt.Fprintf(out, "`%s` on %s; a generated upstream with %s pods of %.1f KB on %s nodes.\n",
		recoveryCommand, currentConditions(), thousands(pods.Count), float64(pods.meanBytes())/1e3, thousands(pods.nodes))
	r := &recoveryRun{settings: s, pods: pods, figures: newTable(out, "", "CPU time in ms", "usual", "in recovery", "ratio")}
	err = withGeneratedUpstream(ctx, pods, cluster.Topology{}, func(fleet *cluster.Fleet) error {
		return r.resume(ctx, fleet, "one process")
	})
	if err != nil {
		return err
	}
	err = withGeneratedUpstream(ctx, pods, cluster.Topology{Shards: 4, Replicas: 2, Proxies: 1}, func(fleet *cluster.Fleet) error {
		if err := r.resume(ctx, fleet, "over shards"); err != nil {
			return err
		}
		return r.failOver(ctx, fleet)
	})
	fmt.Print("\n", r.verdicts.String())
	if err != nil || s.document == "" {
		return err
	}
	return publish(s.document, recoveryCommand, output.String())
}

// compare alternates between two measurements, and adds their medians as a row.
func (r *recoveryRun) compare(title string, usual, recovering func() (time.Duration, error)) error {
	if _, err := usual(); err != nil {
		return fmt.Errorf("%s: warm-up: %w", title, err)
	}
	var costs [2]latencies
	for range recoveryRounds {
		for n, measure := range []func() (time.Duration, error){usual, recovering} {
			cost, err := measure()
			if err != nil {
				return fmt.Errorf("%s: %w", title, err)
			}
			costs[n] = append(costs[n], cost)
		}
	}
	ratio := costs[1].p50().Seconds() / costs[0].p50().Seconds()
	r.figures.add(title, millis(costs[0].p50()), millis(costs[1].p50()), fmt.Sprintf("%.1f", ratio))
	fmt.Fprintf(&r.verdicts, "* %s: a ratio of at most %d: %s; rounds %v and %v\n",
		title, maxRecoveryRatio, verdict(ratio <= maxRecoveryRatio), costs[0], costs[1])
	return nil
}

// meterMembers returns the CPU time that the members use during load.
func meterMembers(members []*cluster.Member, load func() error) (time.Duration, error) {
	var pids []int
	for _, member := range members {
		pids = append(pids, member.Process().PID())
	}
	used, _, err := meterCPU([][]int{pids}, load)
	return used[0], err
}

// meterKubelets makes one read for each kubelet, and returns the fleet's CPU time for each.
func meterKubelets(ctx context.Context, fleet *cluster.Fleet, kubelets int, read func(ctx context.Context, n int) error) (time.Duration, error) {
	// The watches end after one measurement and before the next.
	defer wait.Sleep(ctx, settleLimit)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	used, err := meterMembers(fleet.Members(), func() error {
		return inParallel(kubelets, resumeConnections, func(n int) error { return read(ctx, n) })
	})
	return used / time.Duration(kubelets), err
}

func newProxyClients(fleet *cluster.Fleet, count int) (pool clientPool) {
	for range count {
		pool = append(pool, newClient(fleet.Proxies[0].Endpoint(), cluster.AdminToken))
	}
	return pool
}

func (r *recoveryRun) resume(ctx context.Context, fleet *cluster.Fleet, topology string) error {
	clients := newProxyClients(fleet, resumeConnections)
	defer clients.close()
	old := r.pods.Revision()
	missed := scale(r.settings, missedUpdates)
	if err := r.pods.updateUnwatched(ctx, clients[0], missed, scale(r.settings, recoveryRate)); err != nil {
		return err
	}
	kubelets := scale(r.settings, resumingKubelets)
	list := func(ctx context.Context, node int) error { return r.pods.listNode(ctx, clients.pick(node), node, 0) }
	resume := func(ctx context.Context, node int) error {
		return r.pods.resumeNode(ctx, clients.pick(node), node, old)
	}
	return r.compare(fmt.Sprintf("%s: a kubelet lists its pods, or resumes from %s events back", topology, thousands(missed)),
		func() (time.Duration, error) { return meterKubelets(ctx, fleet, kubelets, list) },
		func() (time.Duration, error) { return meterKubelets(ctx, fleet, kubelets, resume) })
}

func (r *recoveryRun) failOver(ctx context.Context, fleet *cluster.Fleet) error {
	clients := newProxyClients(fleet, r.pods.nodes)
	defer clients.close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watches, err := r.pods.watchNodes(ctx, clients, r.pods.nodes)
	if err != nil {
		return err
	}
	rate := scale(r.settings, recoveryRate)
	var used time.Duration
	deliver := func() (err error) {
		used, err = meterMembers(fleet.Proxies, func() error { return r.pods.deliver(ctx, watches, updateSeconds*rate, rate) })
		return err
	}
	var followed []*cluster.Member
	usual := func() (_ time.Duration, err error) {
		followed, err = fleet.Followed(ctx, deliver)
		return used, err
	}
	paused := func() (time.Duration, error) {
		err := pauseOne(ctx, fleet, followed, deliver)
		return used, err
	}
	const title = "the proxy: %d s of %s events a second for %s kubelets, and with a replica that pauses for %.0f s"
	return r.compare(fmt.Sprintf(title, updateSeconds, thousands(rate), thousands(len(watches)), pauseDuration.Seconds()), usual, paused)
}

// pauseOne runs load while one of the nodes that has no feed pauses. The proxy must fail over.
func pauseOne(ctx context.Context, fleet *cluster.Fleet, nodes []*cluster.Member, load func() error) error {
	feeds, errFeeds := fleet.NodeMetric(ctx, "weir_feeds")
	before, errBefore := fleet.Proxies[0].Metrics(ctx)
	if err := errors.Join(errFeeds, errBefore); err != nil {
		return err
	}
	index := slices.IndexFunc(nodes, func(node *cluster.Member) bool { return feeds[node] == 0 })
	if index < 0 {
		return errors.New("every followed node runs a feed")
	}
	if err := nodes[index].Pause(); err != nil {
		return err
	}
	var pause errgroup.Group
	pause.Go(func() error { return errors.Join(sleep(ctx, pauseDuration), nodes[index].Continue()) })
	if err := errors.Join(load(), pause.Wait()); err != nil {
		return err
	}
	after, err := fleet.Proxies[0].Metrics(ctx)
	if err != nil {
		return err
	}
	if after.Sum("weir_failovers_total") == before.Sum("weir_failovers_total") {
		return fmt.Errorf("the proxy has not failed over from %s", nodes[index].Name)
	}
	return sleep(ctx, rejoinTime)
}
