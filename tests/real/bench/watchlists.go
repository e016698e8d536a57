// Kubelets' WatchLists of single secrets and config maps. The requests are sent from here, because
// `weir bench` opens watches as fast as they complete rather than at a fixed rate.

package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"weir.dev/tests/real/audit"
	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

const (
	// streamsPerConnection is the apiserver's limit.
	streamsPerConnection = 100
	// maxNamespaceRate limits weir's upstream requests per second for any one namespace.
	maxNamespaceRate = 10
	// namespacePrefix starts the namespaces that `weir bench fill` creates.
	namespacePrefix = "weir-bench-"
	watchListQuery  = "?" + streamingQuery + "&fieldSelector=metadata.name%3D"
)

// watchListRun is a number of WatchLists that are opened at a fixed rate and kept open.
type watchListRun struct {
	*samples
	direct      bool
	count, rate int

	start   time.Time
	used    usage // from the first request until the last WatchList has synced
	reviews int
	// reads counts the upstream requests for secrets and config maps by purpose, and namespaceReads by namespace.
	reads, namespaceReads map[string]int
}

func newWatchListRun(direct bool, count, rate int) *watchListRun {
	return &watchListRun{samples: newSamples(), direct: direct, count: count, rate: rate, reads: map[string]int{}, namespaceReads: map[string]int{}}
}

func (r *watchListRun) target() string {
	if r.direct {
		return "apiserver"
	}
	return "weir"
}

func (r *watchListRun) userAgent() string {
	return fmt.Sprintf("weir-bench/kubelets-%s-%d", r.target(), r.rate)
}

// measureWatchLists runs against weir and then the apiserver, at the full rate and at a fifth of it. A goal
// that is met only at the lower rate was missed for lack of CPU.
func (b *testbed) measureWatchLists(ctx context.Context, weir *cluster.Weir) error {
	secrets, errSecrets := b.list(ctx, "secrets")
	configMaps, errConfigMaps := b.list(ctx, "configmaps")
	if err := errors.Join(errSecrets, errConfigMaps); err != nil {
		return err
	}
	paths := [][]string{watchListPaths("secrets", secrets, b.names), watchListPaths("configmaps", configMaps, b.names)}
	// The driver shares the CPUs, so its GC and spinning idle threads would add to every latency.
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var runs []*watchListRun
	writeRate, err := b.withWrites(ctx, unmirrored, func() error {
		for _, divisor := range []int{1, 5} {
			for _, direct := range []bool{false, true} {
				r := newWatchListRun(direct, max(1, b.watchLists/divisor), max(1, b.watchRate/divisor))
				runs = append(runs, r)
				runtime.GC()
				before, errBefore := cluster.Reviews(ctx, b.Instances...)
				errRun := b.openWatchLists(ctx, weir, r, paths)
				after, errAfter := cluster.Reviews(ctx, b.Instances...)
				if err := errors.Join(errBefore, errRun, errAfter); err != nil {
					return err
				}
				r.reviews = after - before
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	entries, err := audit.NewLog(b.Instances...).Requests(audit.Filter{Since: runs[0].start})
	if err != nil {
		return err
	}
	for _, r := range runs {
		if err := r.countReads(entries); err != nil {
			return err
		}
	}
	return b.printWatchLists(runs, writeRate)
}

// watchListPaths returns the WatchLists of up to limit objects in the kubelets' namespaces. They are ordered
// by name, in which `weir bench fill` cycles through the namespaces.
func watchListPaths(resource string, objects []client.Object, limit int) (paths []string) {
	slices.SortFunc(objects, func(a, b client.Object) int { return strings.Compare(a.Metadata.Name, b.Metadata.Name) })
	for _, object := range objects {
		namespace := object.Metadata.Namespace
		if len(paths) < limit && namespace >= namespacePrefix && namespace < fmt.Sprintf("%s%04d", namespacePrefix, kubeletNamespaces) {
			paths = append(paths, "/api/v1/namespaces/"+namespace+"/"+resource+watchListQuery+object.Metadata.Name)
		}
	}
	return paths
}

// openWatchLists alternates between the resources of paths. It waits until each WatchList has synced or
// failed, keeps all open for two more seconds, closes them, and lets the servers settle.
func (b *testbed) openWatchLists(ctx context.Context, weir *cluster.Weir, r *watchListRun, paths [][]string) (err error) {
	pool := b.newPool(weir, r.direct, r.userAgent(), 1+r.count/streamsPerConnection)
	defer pool.close()
	for _, c := range pool { // a kubelet is already connected
		if _, err := get(ctx, c, "/version", nil); err != nil {
			return err
		}
	}
	schedule := make([]time.Duration, r.count)
	for n := range schedule {
		schedule[n] = time.Duration(n) * time.Second / time.Duration(r.rate)
	}
	streams, closeStreams := context.WithCancel(ctx)
	var readers sync.WaitGroup
	r.used, err = b.meter(weir, func() error {
		r.start = time.Now()
		return sendOpenLoop(ctx, schedule, func(n int, due time.Time) {
			ofResource := paths[n%len(paths)]
			r.watchList(streams, pool.pick(n), ofResource[n/len(paths)%len(ofResource)], due, &readers)
		})
	})
	err = errors.Join(err, sleep(ctx, 2*time.Second))
	closeStreams()
	readers.Wait()
	return errors.Join(err, sleep(ctx, 3*time.Second))
}

// watchList reads one stream to the end of its initial events, and leaves the rest to a goroutine of readers.
func (r *watchListRun) watchList(streams context.Context, c *client.Client, path string, due time.Time, readers *sync.WaitGroup) {
	ctx, cancel := context.WithCancelCause(streams)
	timeout := time.AfterFunc(time.Until(due.Add(requestTimeout)), func() { cancel(errors.New("timed out before the initial events ended")) })
	defer timeout.Stop()
	response, err := openWatch(ctx, c, path, nil, nil)
	if err != nil {
		r.record(due, nil, err)
		return
	}
	_, _, err = response.readInitial()
	r.record(due, response.Header, err)
	readers.Go(func() {
		if response.hold(); err == nil && streams.Err() == nil {
			r.record(due, nil, errors.New("the server ended the stream"))
		}
	})
}

// countReads counts the audit entries of the run. It fails if the log lacks requests that must be there.
func (r *watchListRun) countReads(entries []audit.Entry) error {
	for _, e := range entries {
		resource, namespace := e.ObjectRef.Resource, e.ObjectRef.Namespace
		inRun := !e.Received.Before(r.start) && e.Received.Before(r.start.Add(r.used.elapsed))
		fromClient := e.Source() == audit.Client
		if !inRun || resource != "secrets" && resource != "configmaps" || fromClient && e.UserAgent != r.userAgent() {
			continue
		}
		inFilledNamespace := strings.HasPrefix(namespace, namespacePrefix)
		if inFilledNamespace {
			r.namespaceReads[namespace]++
		}
		switch {
		case fromClient:
			r.reads["client"]++
		case e.Verb == "watch":
			r.reads["catch-up"]++
		case namespace == "":
			r.reads["cluster comparison"]++
		case inFilledNamespace:
			r.reads["namespace comparison"]++
		default:
			r.reads["revision probe"]++
		}
	}
	if r.direct && r.reads["client"] < len(r.latency) {
		return fmt.Errorf("%s: the audit logs have only %d of %d requests", r.userAgent(), r.reads["client"], len(r.latency))
	}
	return nil
}

// peakNamespaceRate returns the upstream requests per second of the busiest namespace.
func (r *watchListRun) peakNamespaceRate() float64 {
	peak := 0
	for _, count := range r.namespaceReads {
		peak = max(peak, count)
	}
	return float64(peak) / r.used.elapsed.Seconds()
}

// checkReads checks the upstream requests of a run through weir against the limit and the direct run.
func (r *watchListRun) checkReads(direct *watchListRun) error {
	if r.peakNamespaceRate() <= maxNamespaceRate && sum(r.reads) <= sum(direct.reads) {
		return nil
	}
	return fmt.Errorf("%s: too many upstream requests: %.1f/s in one namespace (limit %d), %d in all (limit %d)",
		r.userAgent(), r.peakNamespaceRate(), maxNamespaceRate, sum(r.reads), sum(direct.reads))
}

// printWatchLists prints the runs, of which each direct one follows its counterpart, and returns their errors.
func (b *testbed) printWatchLists(runs []*watchListRun, writeRate float64) error {
	t := newTable(b.out, fmt.Sprintf("WatchLists by name, to the end of the initial events, with %.0f lease writes/s", writeRate),
		"server", "opened", "per second", "p50 / p99 ms", "failed", "source", "CPU s: driver; weir; apiservers; etcd", "seconds",
		"upstream reads", "by purpose", "busiest namespace, per second", "reviews", "p99 300 ms")
	var errs []error
	for n, r := range runs {
		errs = append(errs, r.err(r.userAgent()))
		outcome := ""
		if !r.direct {
			outcome = verdict(r.latency.p99() <= 300*time.Millisecond && len(r.failures) == 0)
			errs = append(errs, r.checkReads(runs[n+1]))
		}
		var cpu []string
		for _, used := range r.used.cpu {
			cpu = append(cpu, fmt.Sprintf("%.2f", used.Seconds()))
		}
		t.add(r.target(), r.count, r.rate, r.latency, sum(r.failures), percentages(r.sources), strings.Join(cpu, "; "),
			fmt.Sprintf("%.1f", r.used.elapsed.Seconds()), sum(r.reads), percentages(r.reads), fmt.Sprintf("%.1f", r.peakNamespaceRate()), r.reviews, outcome)
	}
	return errors.Join(errs...)
}
