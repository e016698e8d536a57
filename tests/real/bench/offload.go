// The offload subcommand: the apiserver's CPU time and requests, without and with weir.
//
// Four apiservers share one etcd. One serves the direct clients, one serves weir, one takes all writes, and one
// is left idle. Measuring them at the same time cancels changes in the machine's speed.

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// Sizes and durations at BENCH_PERCENT=100.
const (
	offloadPods    = 5_000
	offloadNodes   = 250
	tablePods      = 10_000
	tableNodes     = 1_000
	workloadWindow = 20 * time.Second
)

// offloadTestbed is the cluster of the rows that measure CPU time.
type offloadTestbed struct {
	*testbed
	report  *offloadReport
	direct  *side
	proxied *side
	// reference has no clients, so its CPU time is the idle cost.
	reference *side
	// idleCores is the reference's CPU use in each measurement.
	idleCores []float64
	agents    []agent
}

// workload measures one or more rows.
type workload struct {
	title   string
	measure func(b *offloadTestbed, ctx context.Context, title string) error
}

// workloads run in this order. Tables follow the other reads, to which their mirror would add its requests, and
// the last one adds objects to the cluster.
var workloads = []workload{
	{"whole consistent lists, busy pods", wholeLists(busy).measure},
	{"whole consistent lists, quiet pods", wholeLists(quiet).measure},
	{"agents list their node's pods, `resourceVersion=0`", nodeLists(quiet, "staleList", requestsAtMost(10)).measure},
	{"agents list their node's pods, consistent, busy", nodeLists(busy, "quorumList", requestsAtMost(3)).measure},
	{"agents list their node's pods, consistent, quiet", nodeLists(quiet, "quorumList", requestsAtMost(3)).measure},
	{"agents get their own pod, quiet, passed through", passedGets.measure},
	{"agents get their own pod 300 times a second, busy", sharedGets.measure},
	{"an idle watch for each agent", (*offloadTestbed).idleAgents},
	{"`kubectl get pods -A` (Table)", tables(cpuAtMost(10)).measure},
	{"large Table", (*offloadTestbed).largeTable},
}

func runOffload(ctx context.Context, s settings) error {
	selected := slices.DeleteFunc(slices.Clone(workloads), func(w workload) bool { return !s.parts.MatchString(w.title) })
	cases := slices.DeleteFunc(slices.Clone(idleCases), func(c idleCase) bool { return !s.parts.MatchString(c.title) })
	if len(selected)+len(cases) == 0 {
		return nil
	}
	start := time.Now()
	report := newOffloadReport(os.Stdout, s.document, fmt.Sprintf("`%s` on %s; %s pods of 7 KB and %d agents on as many nodes, %s a row.\n",
		offloadCommand, currentConditions(), thousands(scale(s, offloadPods)), scale(s, offloadNodes), s.window(workloadWindow)))
	if len(selected) == 0 {
		return errors.Join(measureIdleCases(ctx, s, cases, report), report.finish(time.Since(start)))
	}
	var idle sync.WaitGroup
	var errIdle error
	options := cluster.Options{Gated: true, Unseeded: true, AuditRules: `{"level":"None"}`}
	err := withTestbed(ctx, s, options, func(base *testbed, ctx context.Context) error {
		// The second cluster starts only now, so that missing binaries are built once.
		idle.Go(func() { errIdle = measureIdleCases(ctx, s, cases, report) })
		base.upstream = server{name: "writes", endpoint: base.Gated.Direct()}
		b := &offloadTestbed{testbed: base, report: report, direct: &side{apiserver: base.A}, proxied: &side{apiserver: base.B}}
		return b.run(ctx, selected)
	})
	idle.Wait()
	return errors.Join(err, errIdle, report.finish(time.Since(start)))
}

// run measures the workloads. A failed one does not stop the rest.
func (b *offloadTestbed) run(ctx context.Context, selected []workload) error {
	if err := b.prepare(ctx); err != nil {
		return err
	}
	weir, err := b.StartMeasuredAt(ctx, "weir", b.proxied.apiserver, cluster.WeirToken, nil, "--preload", "pods:protobuf,services")
	if err != nil {
		return err
	}
	defer weir.Shutdown()
	b.proxied.weir = weir
	for _, w := range selected {
		if err := w.measure(b, ctx, w.title); err != nil {
			b.report.addFailure(workloadRows, w.title, err)
		}
		if ctx.Err() != nil {
			break
		}
	}
	if len(b.idleCores) > 0 {
		b.report.addNote(fmt.Sprintf("The idle cost that was subtracted is %.0f to %.0f ms of CPU time a second.",
			1e3*slices.Min(b.idleCores), 1e3*slices.Max(b.idleCores)))
	}
	return ctx.Err()
}

// prepare starts the reference, and populates the cluster.
func (b *offloadTestbed) prepare(ctx context.Context) (err error) {
	b.reference = &side{}
	if b.reference.apiserver, err = b.AddInstance(ctx, "reference"); err != nil {
		return err
	}
	return b.populate(ctx)
}

// populate creates the pods, the agents, and the config maps for background writes.
func (b *offloadTestbed) populate(ctx context.Context) (err error) {
	nodes := scale(b.settings, offloadNodes)
	if err := b.createAgentRole(ctx); err != nil {
		return err
	}
	if err := b.fill(ctx, "pods", scale(b.settings, offloadPods), "--nodes", nodes); err != nil {
		return err
	}
	if b.agents, err = b.createAgents(ctx, "agent", nodeNames(nodes)); err != nil {
		return err
	}
	return b.createEach(writtenMapCount, func(admin *client.Client, n int) error {
		_, err := post(ctx, admin, writtenMaps, corev1.ConfigMap{ObjectMeta: named(fmt.Sprint("written-", n))})
		return err
	})
}

func (b *offloadTestbed) sides() []*side { return []*side{b.direct, b.proxied} }

// window scales a measuring time, and keeps it long enough for a few requests.
func (s settings) window(full time.Duration) time.Duration { return max(3*time.Second, scale(s, full)) }
