// The largest subcommand: the largest cluster that Kubernetes supports, over the chart's default shards and memory limits.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const (
	largestCommand = "make bench-largest"
	largestNodes   = 5_000
	podsOfEachNode = 30
	// wholeWatchers watch all pods, half of them in JSON.
	wholeWatchers = 20
	// largestWriteRate updates each pod every ten minutes.
	largestWriteRate = 250
	// maxOpening limits the clients that await a response. With more, this process stalls its own handshakes.
	maxOpening = 200
	// largestTimeout limits each wait.
	largestTimeout = 10 * time.Minute
)

type largestRun struct {
	*testbed
	stored *storedPods
	weir   *cluster.Weir
	// stopClients ends the watches, and returns the first error of any.
	stopClients func() error
	// watching is done once a watch has failed.
	watching context.Context
	// events counts the changes that the watches have received, and rejections their 429s.
	events, rejections atomic.Int64
	// passed has the responses from upstream since the clients' start.
	passed *samples
	// nodeBytes and wholeBytes count what the watchers of one node, and of all pods, have received since their start.
	nodeBytes, wholeBytes atomic.Int64
	// restartBytes is their value at the end of the restart.
	restartBytes struct{ nodes, whole int }
	// opening has an element for each client that awaits a response.
	opening chan struct{}
	// peaks is the peak resident memory of each member.
	peaks map[*cluster.Member]int64
}

func runLargest(ctx context.Context, s settings) error {
	if err := s.checkPrograms(); err != nil {
		return err
	}
	nodes := scale(s, largestNodes)
	options := cluster.Options{SingleAPIServer: true, Unseeded: true, AuditRules: `{"level":"None"}`}
	for n := range nodes + wholeWatchers {
		options.Users = append(options.Users, fmt.Sprintf("watcher-%d,watcher-%[1]d,%[1]d,system:masters", n))
	}
	heading := fmt.Sprintf("`%s` on %s", largestCommand, currentConditions())
	var output strings.Builder
	err := withTestbed(ctx, s, options, func(b *testbed, ctx context.Context) error {
		stored, err := b.storePods(ctx, nodes*podsOfEachNode, nodes)
		if err != nil {
			return err
		}
		defer stored.etcd.Close()
		b.out = io.MultiWriter(b.out, &output)
		fmt.Fprintf(b.out, "%s; %s pods of %.1f KB, %s watchers of a node each and %d of all pods.\n",
			heading, thousands(stored.count), float64(stored.jsonBytes)/1e3, thousands(nodes), wholeWatchers)
		return (&largestRun{testbed: b, stored: stored, opening: make(chan struct{}, maxOpening), peaks: map[*cluster.Member]int64{}}).run(ctx)
	})
	if err != nil || s.document == "" {
		return err
	}
	return publish(s.document, largestCommand, output.String())
}

func (l *largestRun) run(ctx context.Context) error {
	admin := newClient(l.upstream.endpoint, cluster.AdminToken)
	defer admin.Close()
	// This list fails until the apiserver's cache has the pods.
	last, err := l.stored.etcd.Get(ctx, "/registry/pods/")
	if err != nil {
		return err
	}
	cached := fmt.Sprint("/api/v1/namespaces/default/pods?resourceVersion=", last.Header.Revision)
	if err := wait.Within(largestTimeout, func() error { _, err := get(ctx, admin, cached, nil); return err }); err != nil {
		return err
	}
	figures := newTable(l.out, "", "phase", "seconds", "CPU s: shard nodes", "proxies", "apiserver", "")
	for _, phase := range []struct {
		title string
		run   func(context.Context) (string, error)
	}{
		{"load both mirrors", l.load},
		{"first start of the clients", l.startClients},
		{fmt.Sprint(largestWriteRate, " updates a second"), l.update},
		{"restart of all clients", l.restartClients},
		{"the same updates; a feed's node is killed and started again", l.killNode},
	} {
		before, errBefore := l.cpuTimes()
		start := time.Now()
		remark, err := phase.run(ctx)
		after, errAfter := l.cpuTimes()
		if err := errors.Join(err, errBefore, errAfter); err != nil {
			return errors.Join(fmt.Errorf("%s: %w", phase.title, err), l.reportMemory(ctx))
		}
		row := []any{phase.title, int(time.Since(start).Seconds())}
		for role := range after {
			var used time.Duration
			for pid, cpu := range after[role] {
				used += cpu - before[role][pid]
			}
			row = append(row, fmt.Sprintf("%.1f", used.Seconds()))
		}
		figures.add(append(row, remark)...)
	}
	return errors.Join(l.reportMemory(ctx), l.stopClients(), l.reportFloor(ctx))
}

// cpuTimes returns the CPU time of each shard node, each proxy and the apiserver. It also records the peaks.
func (l *largestRun) cpuTimes() (times [3]map[int]time.Duration, err error) {
	cpu, err := cpuClock(l.A.Process().PID())
	times = [3]map[int]time.Duration{{}, {}, {0: cpu}}
	if l.weir == nil {
		return times, err
	}
	for role, members := range [][]*cluster.Member{l.weir.Fleet.Nodes, l.weir.Fleet.Proxies} {
		for _, member := range members {
			pid := member.Process().PID()
			cpu, errCPU := cpuClock(pid)
			peak, errPeak := cluster.PeakResidentBytes(pid)
			times[role][pid], l.peaks[member], err = cpu, max(l.peaks[member], peak), errors.Join(err, errCPU, errPeak)
		}
	}
	return times, err
}

func (l *largestRun) load(ctx context.Context) (_ string, err error) {
	// weir takes 80 % of a container's 2 GiB.
	arguments := []string{"--preload", "pods:json,pods:protobuf", "--memory-limit", "1638Mi"}
	// This is the default, which holds neither mirror. It shrinks with the pods, so that a trial takes the same paths.
	proxyArguments := []string{"--local-replica-memory", fmt.Sprint(scale(l.settings, 819), "Mi")}
	l.weir, err = l.StartMeasuredFleet(ctx, cluster.Topology{
		Shards: 4, Replicas: 2, Proxies: 2, Arguments: arguments, ProxyArguments: proxyArguments, StartTimeout: largestTimeout,
	})
	return "", err
}

// restartClients replaces all clients at once.
func (l *largestRun) restartClients(ctx context.Context) (remark string, err error) {
	if err := l.stopClients(); err != nil {
		return "", err
	}
	l.nodeBytes.Store(0)
	l.wholeBytes.Store(0)
	var proxies []int
	for _, proxy := range l.weir.Fleet.Proxies {
		proxies = append(proxies, proxy.Process().PID())
	}
	err = l.profileIfAsked(ctx, "restart of all clients", server{name: "the proxies", pids: proxies}, func() (err error) {
		remark, err = l.startClients(ctx)
		return err
	})
	l.restartBytes.nodes, l.restartBytes.whole = int(l.nodeBytes.Load()), int(l.wholeBytes.Load())
	return remark, err
}

// startClients starts all clients at once, and waits for their initial events.
func (l *largestRun) startClients(ctx context.Context) (string, error) {
	ctx, cancel := context.WithCancel(ctx)
	group, watching := errgroup.WithContext(ctx)
	l.watching, l.stopClients = watching, func() error { cancel(); return group.Wait() }
	l.passed = newSamples()
	var synced atomic.Int64
	clients := l.stored.nodes + wholeWatchers
	for n := range clients {
		group.Go(func() error {
			if err := l.watch(watching, n, &synced); ctx.Err() == nil {
				return fmt.Errorf("watcher %d: %w", n, err)
			}
			return nil
		})
	}
	err := l.await(&synced, clients)
	return fmt.Sprintf("%s responses with 429, %s", thousands(int(l.rejections.Swap(0))), l.passedRemark()), err
}

// passedRemark gives the number of watches that were passed through, and weir's reasons.
func (l *largestRun) passedRemark() string {
	l.passed.mu.Lock()
	defer l.passed.mu.Unlock()
	if len(l.passed.sources) == 0 {
		return "none passed through"
	}
	reasons := strings.ReplaceAll(percentages(l.passed.sources), "passed; ", "")
	return fmt.Sprintf("%s passed through (%s)", thousands(sum(l.passed.sources)), reasons)
}

// watch is one client with a streaming list. It must come from a mirror, have all its pods, and never end.
func (l *largestRun) watch(ctx context.Context, n int, synced *atomic.Int64) error {
	path, accept, pods := "/api/v1/pods?"+streamingQuery, client.Protobuf, l.stored.count
	received := &l.wholeBytes
	if n < l.stored.nodes {
		path, pods, received = fmt.Sprint(path, "&fieldSelector=spec.nodeName%3Dnode-", n), podsOfEachNode, &l.nodeBytes
	} else if n < l.stored.nodes+wholeWatchers/2 {
		accept = jsonMediaType
	}
	c := newClient(l.weir.Endpoint(n), fmt.Sprint("watcher-", n))
	defer c.Close()
	response, err := l.openAtMirror(ctx, c, path, accept, received)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if count, _, err := response.readInitial(); err != nil || count != pods {
		return errors.Join(err, fmt.Errorf("%d initial events, want %d", count, pods))
	}
	synced.Add(1)
	for {
		switch kind, event, err := response.next(); {
		case err != nil:
			return err
		case kind == "MODIFIED":
			l.events.Add(1)
		case kind != "BOOKMARK":
			return fmt.Errorf("unexpected event %q", client.Excerpt(event))
		}
	}
}

// openAtMirror repeats a watch that is rejected or passed through, and counts those.
func (l *largestRun) openAtMirror(ctx context.Context, c *client.Client, path, accept string, received *atomic.Int64) (watchResponse, error) {
	for {
		l.opening <- struct{}{}
		response, err := openWatch(ctx, c, path, withGzip(accept), func(bytes int) { received.Add(int64(bytes)) })
		<-l.opening
		switch {
		case err == statusError("429 Too Many Requests"):
			l.rejections.Add(1)
		case err != nil || client.FromMirror(response.Header):
			return response, err
		default:
			l.passed.record(time.Now(), response.Header, nil)
			response.Body.Close()
		}
		if err := sleep(ctx, time.Second+rand.N(time.Second)); err != nil {
			return watchResponse{}, err
		}
	}
}

// await waits until a counter of the clients has exactly this value.
func (l *largestRun) await(counter *atomic.Int64, want int) error {
	ctx, cancel := context.WithTimeout(l.watching, largestTimeout)
	defer cancel()
	for counter.Load() < int64(want) && sleep(ctx, 50*time.Millisecond) == nil {
	}
	if got := counter.Load(); got != int64(want) {
		return errors.Join(fmt.Errorf("counted %d, want %d", got, want), context.Cause(ctx))
	}
	return nil
}

// update writes to random pods for half a minute, and waits until each write has reached its watchers.
func (l *largestRun) update(ctx context.Context) (string, error) {
	l.events.Store(0)
	writes := scale(l.settings, 30*largestWriteRate)
	start := time.Now()
	var behind int
	var written atomic.Int64
	var writers errgroup.Group
	for n := range writes {
		due := start.Add(time.Duration(n) * time.Second / largestWriteRate)
		if err := sleep(ctx, time.Until(due)); err != nil {
			return "", err
		}
		writers.Go(func() error {
			defer written.Add(1)
			return l.stored.write(ctx, rand.IntN(l.stored.count))
		})
		behind = max(behind, int(written.Load()-l.events.Load()/(wholeWatchers+1)))
	}
	if err := writers.Wait(); err != nil {
		return "", err
	}
	return fmt.Sprintf("the mean watcher was at most %d updates behind", behind), l.await(&l.events, writes*(wholeWatchers+1))
}

func (l *largestRun) killNode(ctx context.Context) (string, error) {
	index := slices.IndexFunc(l.weir.Fleet.Nodes, func(node *cluster.Member) bool {
		metrics, err := node.Metrics(ctx)
		return err == nil && metrics.Sum("weir_feeds") > 0
	})
	if index < 0 {
		return "", errors.New("no node reports a feed")
	}
	node := l.weir.Fleet.Nodes[index]
	var restart errgroup.Group
	var readyAfter time.Duration
	restart.Go(func() error {
		err := sleep(ctx, time.Second)
		start := time.Now()
		err = errors.Join(err, node.Restart(), node.AwaitReady(ctx, largestTimeout))
		readyAfter = time.Since(start)
		return err
	})
	remark, err := l.update(ctx)
	err = errors.Join(err, restart.Wait())
	return fmt.Sprintf("%s; the node was ready after %.0f s", remark, readyAfter.Seconds()), err
}

func (l *largestRun) reportMemory(ctx context.Context) error {
	if l.weir == nil {
		return nil
	}
	figures := newTable(l.out, "", "MiB, of a container's 2,048", "peak resident: least", "most", "counted at the end: most", "mirrors given up")
	for role, members := range [][]*cluster.Member{l.weir.Fleet.Nodes, l.weir.Fleet.Proxies} {
		var peaks []int
		var accounted, abandoned int
		for _, member := range members {
			metrics, err := member.Metrics(ctx)
			if err != nil {
				return err
			}
			peaks = append(peaks, int(l.peaks[member]>>20))
			accounted = max(accounted, int(metrics.Sum("weir_memory_accounted_bytes"))>>20)
			abandoned += int(metrics.Sum("weir_memory_mirrors_abandoned_total"))
		}
		figures.add([]string{"a shard node", "a proxy"}[role], slices.Min(peaks), slices.Max(peaks), accounted, abandoned)
	}
	return nil
}
