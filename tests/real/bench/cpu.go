// The cpu subcommand: server CPU time per response, in weir and in the apiserver that it reads from.
// `weir bench --compare` alternates between the two, and subtracts the cost of the writes from each.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"weir.dev/tests/real/cluster"
)

const (
	// podsPerNode is the density that the goal for per-node lists assumes.
	podsPerNode = 20
	// manyNodes is the number of nodes, per-node watchers and storm clients with VERSUS_MORE.
	manyNodes = 5_000

	singleEvents = "watches --watchers 500 --rate 20"
	bursts       = "watches --watchers 500 --rate 32 --burst 16"
)

// comparison is a scenario of `weir bench`, and the goal for the ratio of apiserver to weir CPU time.
type comparison struct {
	title    string
	scenario string
	seconds  int
	goal     float64
}

// Both servers sustain these rates on two cores that they share with the generator. A write precedes each
// list, so that no response can be reused.
var comparisons = []comparison{
	{"LIST, JSON", "lists --freshness any --write-between --rate 0.6", 20, 12},
	{"LIST in pages of 500", "lists --shape paged:500 --write-between --rate 0.4", 20, 10},
	{"LIST, gzip", "--gzip lists --freshness any --write-between --rate 0.4", 20, 3},
	{"one of 16 ranges", "lists --shape sharded:16 --freshness any --write-between --rate 5", 14, 12},
	{"label with 1 % hits", "lists --shape label --freshness any --write-between --rate 15", 14, 10},
	{"pods of one node", "lists --shape same-node --freshness any --write-between --rate 80", 20, 10},
	{"pods of a new node each time, with a review", "lists --shape node --freshness any --write-between --rate 60", 14, 10},
	{"500 watchers, single events", singleEvents, 14, 4},
	{"500 watchers, bursts of 16", bursts, 14, 8},
	{"LIST, protobuf", "lists --form protobuf --freshness any --write-between --rate 1", 16, 8},
	{"LIST, metadata only", "lists --form metadata --freshness any --write-between --rate 0.8", 20, 10},
}

func runCPU(ctx context.Context, s settings) error {
	command, layout, nodes := "make bench", "one process", max(1, s.pods/podsPerNode)
	measure := (*testbed).compareDefault
	if s.more {
		command, nodes, measure = command+" VERSUS_MORE=1", scale(s, manyNodes), (*testbed).compareMore
	} else if s.topology != "" {
		command, layout = command+" VERSUS_TOPOLOGY="+s.topology, "4 shard nodes and a proxy"
	}
	options := cluster.Options{
		SingleAPIServer: true, Unseeded: true, Gated: s.more,
		Flags: []string{"--feature-gates", "ShardedListAndWatch=true"},
		// Auditing the generator's user would count against the apiserver.
		AuditRules: `{"level":"None","users":["admin"]},{"level":"Metadata","verbs":["list","watch"]}`,
		Users:      stormUsers(),
	}
	start := time.Now()
	heading := fmt.Sprintf("`%s` on %s; %d pods on %d nodes, weir as %s.\n", command, machine(), s.pods, nodes, layout)
	var output strings.Builder
	err := withTestbed(ctx, s, options, func(b *testbed, ctx context.Context) error {
		b.out = io.MultiWriter(b.out, &output)
		fmt.Fprint(b.out, heading)
		if err := b.fill(ctx, "pods", s.pods, "--nodes", nodes); err != nil {
			return err
		}
		results := newTable(b.out, "", "scenario", "KB", "kube-apiserver: ms each", "weir (with the writes)", "ratio (lowest - highest)", "goal", "")
		err := measure(b, ctx, results)
		fmt.Fprintf(b.out, "\nAll of it took %s.\n", time.Since(start).Round(time.Second))
		return err
	})
	if err != nil || s.document == "" {
		return err
	}
	return publish(s.document, command, output.String())
}

func (b *testbed) compareDefault(ctx context.Context, results table) error {
	weir, err := b.StartMeasuredTopology(ctx, b.topology, []string{"pods"})
	if err != nil {
		return err
	}
	defer weir.Kill()
	return b.compare(ctx, results, server{"weir", weir.Endpoint(0), weir.PIDs()}, b.upstream, comparisons...)
}

func (b *testbed) compareMore(ctx context.Context, results table) error {
	weir, h2c, err := b.StartWithH2C(ctx, []string{"pods"})
	if err != nil {
		return err
	}
	secure := server{"weir", weir.Endpoint(0), weir.PIDs()}
	// One delivery is too cheap to measure next to its write. This row therefore compares with a second
	// apiserver that, like weir, handles no writes.
	err = b.compare(ctx, results, secure, server{"replica", b.Gated.Direct(), []int{b.Gated.Process().PID()}},
		comparison{"5,000 watchers of a node each", fmt.Sprint("watches --of node --rate 120 --watchers ", scale(b.settings, manyNodes)), 20, 10})
	b.Gated.Process().Kill()
	err = errors.Join(err,
		b.compare(ctx, results, secure, b.upstream,
			comparison{"LIST, gzip, the same for all", "--gzip lists --freshness any --rate 0.5", 60, 20},
			comparison{"LIST, metadata only, protobuf", "lists --form metadata-protobuf --freshness any --write-between --rate 1.5", 16, 10}),
		b.compare(ctx, results, server{"weir-plain", h2c, weir.PIDs()}, b.upstream,
			comparison{"500 watchers, single events, weir plain", singleEvents, 14, 6},
			comparison{"500 watchers, bursts of 16, weir plain", bursts, 14, 15}))
	weir.Kill()
	if err != nil {
		return err
	}
	return b.runParts(ctx, part{"latency", b.deliveryLatency}, part{"storm", b.storms}, part{"memory", b.memoryPerPod})
}

// compare runs the selected comparisons in two rounds each. The writes go to the upstream apiserver; their
// cost is subtracted only if it is also the reference.
func (b *testbed) compare(ctx context.Context, results table, weir, reference server, all ...comparison) error {
	args := []any{"--compare", weir, reference, "--rounds", 2, "--pid", fmt.Sprint("b:", reference.pids[0])}
	for _, pid := range weir.pids {
		args = append(args, "--pid", fmt.Sprint("a:", pid))
	}
	if reference.name == b.upstream.name {
		args = append(args, "--writes", "b")
	} else {
		args = append(args, "--writes-to", b.upstream)
	}
	for _, c := range all {
		if !b.parts.MatchString(c.title) {
			continue
		}
		// weir loads the mirrors of other encodings on demand, while the apiserver fills its cache at startup.
		if warmUp, _, _ := strings.Cut(c.scenario, " --rate"); strings.Contains(warmUp, "--form") {
			if err := b.generate(ctx, warmUp, "--rate", 0.5, "--duration", b.durationFlag(8), "--kubeconfig", weir); err != nil {
				return err
			}
		}
		r, err := b.report(ctx, c.scenario+" --duration "+b.durationFlag(c.seconds), args...)
		if err == nil {
			err = c.addRow(results, r)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", c.title, err)
		}
	}
	return nil
}

func (s settings) durationFlag(seconds int) string {
	return fmt.Sprint(scale(s, seconds*1_000), "ms")
}

func (c comparison) addRow(results table, r report) error {
	if len(r.Comparisons) == 0 {
		return errors.New("the report has no comparison")
	}
	goal := fmt.Sprintf("%gx", c.goal)
	for _, compared := range r.Comparisons {
		for _, ratio := range compared.Ratios {
			if ratio.Figure != "CPU ms each" || ratio.Lowest == 0 {
				continue
			}
			results.add(c.title, fmt.Sprintf("%.1f", r.Rows[0].Bytes/r.Rows[0].Count/1e3),
				fmt.Sprintf("%.4g", ratio.B), fmt.Sprintf("%.3g (%.3g)", ratio.A, r.grossMillis()),
				fmt.Sprintf("%.1fx (%.1f - %.1f)", 1/ratio.Median, 1/ratio.Highest, 1/ratio.Lowest),
				goal, verdictUnlessVoid(1/ratio.Median >= c.goal, compared.Void))
			return nil
		}
	}
	results.add(c.title, "-", "-", "-", "too small next to the cost of the writes", goal, "void")
	return nil
}

// grossMillis returns weir's CPU time per response, including the cost of the writes.
func (r report) grossMillis() float64 {
	var seconds, count float64
	for _, row := range r.Rows {
		if strings.HasPrefix(row.Endpoint, "A ") {
			count += row.Count
			for _, process := range row.Servers {
				seconds += process.CPU
			}
		}
	}
	return seconds * 1e3 / count
}
