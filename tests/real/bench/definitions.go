// The definitions subcommand: the cost and the delay of watching a custom resource with a large CRD through weir.

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

const (
	definitionRounds = 3
	schemaBytes      = 500_000
	definitionPace   = time.Second / 5
	maxCPURatio      = 1.25
	// These are the lengths of the turns at BENCH_PERCENT=100.
	idleTurn    = 3 * time.Second
	cpuWrites   = 25
	delayWrites = 15
)

// definitionsRun has the totals of all rounds.
type definitionsRun struct {
	*testbed
	writer                        *client.Client
	idle, direct, proxied         cost
	customDelays, configMapDelays latencies
}

func runDefinitions(ctx context.Context, s settings) error {
	options := cluster.Options{SingleAPIServer: true, Unseeded: true, AuditRules: `{"level":"None"}`}
	return withTestbed(ctx, s, options, (*testbed).measureDefinitions)
}

func (b *testbed) measureDefinitions(ctx context.Context) error {
	if err := b.defineWorkloads(ctx, largeSchema()); err != nil {
		return err
	}
	workload := map[string]any{"apiVersion": "bench.weir.test/v1", "kind": "Workload", "metadata": named("watched")}
	configMap := map[string]any{"metadata": named("watched")}
	if err := errors.Join(b.create(ctx, workloadsPath, workload), b.create(ctx, writtenMaps, configMap)); err != nil {
		return err
	}
	if err := b.awaitIdleAPIServer(ctx); err != nil {
		return err
	}
	d := &definitionsRun{testbed: b, writer: newClient(b.upstream.endpoint, cluster.AdminToken)}
	defer d.writer.Close()
	fmt.Fprintf(b.out, "`make bench-definitions` on %s; a CRD of %d KB.\n", currentConditions(), schemaBytes/1_000)
	for range definitionRounds {
		if err := d.round(ctx); err != nil {
			return err
		}
	}
	d.report()
	return nil
}

// largeSchema returns a schema of about schemaBytes, made of objects with 20 described strings each.
func largeSchema() string {
	const object = `{"type":"object","properties":{%s}}`
	var fields, groups []string
	for n := range 20 {
		fields = append(fields, fmt.Sprintf(`"field%d":{"type":"string","description":"Setting %d of this part of the workload."}`, n, n))
	}
	group := fmt.Sprintf(object, strings.Join(fields, ","))
	for n := range schemaBytes / len(group) {
		groups = append(groups, fmt.Sprintf(`"group%d":%s`, n, group))
	}
	return fmt.Sprintf(object, `"spec":`+fmt.Sprintf(object, strings.Join(groups, ",")))
}

// awaitIdleAPIServer waits up to 10 s for the work that follows a start and a new CRD, which would count as idle cost.
func (b *testbed) awaitIdleAPIServer(ctx context.Context) error {
	const idleCores = 0.05
	for range 10 {
		used, elapsed, err := meterCPU([][]int{b.upstream.pids}, func() error { return sleep(ctx, time.Second) })
		if err != nil || used[0].Seconds() < idleCores*elapsed.Seconds() {
			return err
		}
	}
	fmt.Fprintln(b.out, "The apiserver is still busy, so its idle cost may be too high.")
	return nil
}

// round starts weir only after the idle and the direct turn, so that its feeds add nothing to them.
func (d *definitionsRun) round(ctx context.Context) error {
	if err := d.addCPU(ctx, &d.idle, func() error { return sleep(ctx, scale(d.settings, idleTurn)) }); err != nil {
		return err
	}
	if err := d.measureCPU(ctx, &d.direct, &side{apiserver: d.A}); err != nil {
		return err
	}
	weir, err := d.StartMeasured(ctx, "weir", []string{workloadsName, "configmaps"})
	if err != nil {
		return err
	}
	defer weir.Shutdown()
	proxied := &side{apiserver: d.A, weir: weir}
	if err := d.measureCPU(ctx, &d.proxied, proxied); err != nil {
		return err
	}
	if err := d.measureDelays(ctx, &d.customDelays, workloadsPath, proxied); err != nil {
		return err
	}
	return d.measureDelays(ctx, &d.configMapDelays, writtenMaps, proxied)
}

// addCPU adds the apiserver's CPU time during load to total. Garbage is collected first, as in measureGross.
func (d *definitionsRun) addCPU(ctx context.Context, total *cost, load func() error) error {
	if err := d.A.CollectGarbage(ctx); err != nil {
		return err
	}
	used, elapsed, err := meterCPU([][]int{d.upstream.pids}, load)
	total.cpu += used[0]
	total.elapsed += elapsed
	return err
}

func (d *definitionsRun) measureCPU(ctx context.Context, total *cost, s *side) error {
	return d.withWatchers(ctx, workloadsPath, []*side{s}, func(watchers []*client.Stream) error {
		return d.addCPU(ctx, total, func() error {
			_, err := d.writeWatched(ctx, workloadsPath, scale(d.settings, cpuWrites), watchers)
			return err
		})
	})
}

// measureDelays records how much later each event arrives through weir than at a direct watcher.
func (d *definitionsRun) measureDelays(ctx context.Context, delays *latencies, collection string, proxied *side) error {
	return d.withWatchers(ctx, collection, []*side{{apiserver: d.A}, proxied}, func(watchers []*client.Stream) error {
		arrivals, err := d.writeWatched(ctx, collection, scale(d.settings, delayWrites), watchers)
		for _, at := range arrivals {
			*delays = append(*delays, at[1].Sub(at[0]))
		}
		return err
	})
}

// withWatchers opens a watch on each side, and runs measure once each has delivered an event.
func (d *definitionsRun) withWatchers(ctx context.Context, collection string, sides []*side, measure func([]*client.Stream) error) error {
	version, err := annotate(ctx, d.writer, collection+"/watched")
	if err != nil {
		return err
	}
	var watchers []*client.Stream
	for _, s := range sides {
		c := newClient(s.endpoint(), cluster.AdminToken)
		defer c.Close()
		watcher, err := c.Watch(ctx, collection+"?watch=true&resourceVersion="+version)
		if err != nil {
			return err
		}
		defer watcher.Close()
		if s.weir != nil && !client.FromMirror(watcher.Header) {
			return fmt.Errorf("the watch of %s was answered by %q, want a mirror", collection, watcher.Header.Get(client.AnsweredByHeader))
		}
		watchers = append(watchers, watcher)
	}
	if _, err := d.writeWatched(ctx, collection, 1, watchers); err != nil {
		return err
	}
	return measure(watchers)
}

// writeWatched makes count paced writes, and returns for each the times at which the watchers got its event.
func (d *definitionsRun) writeWatched(ctx context.Context, collection string, count int, watchers []*client.Stream) ([][]time.Time, error) {
	versions := make([]string, count)
	start := time.Now()
	for n := range versions {
		var err error
		if versions[n], err = annotate(ctx, d.writer, collection+"/watched"); err != nil {
			return nil, err
		}
		if err := sleep(ctx, time.Until(start.Add(time.Duration(n+1)*definitionPace))); err != nil {
			return nil, err
		}
	}
	arrivals := make([][]time.Time, count)
	for n, version := range versions {
		for _, watcher := range watchers {
			event, err := watcher.Next(requestTimeout)
			if err != nil {
				return nil, fmt.Errorf("the watch of %s lacks the event of version %s: %w", collection, version, err)
			}
			if event.Meta().Metadata.ResourceVersion != version {
				return nil, fmt.Errorf("the watch of %s sent %s, want version %s", collection, client.Excerpt(event.Line), version)
			}
			arrivals[n] = append(arrivals[n], event.At)
		}
	}
	return arrivals, nil
}

func (d *definitionsRun) report() {
	writes := definitionRounds * scale(d.settings, cpuWrites)
	idleCores := d.idle.cpu.Seconds() / d.idle.elapsed.Seconds()
	perWrite := func(c cost) time.Duration {
		return max(0, c.cpu-time.Duration(idleCores*float64(c.elapsed))) / time.Duration(writes)
	}
	direct := perWrite(d.direct)
	proxied := perWrite(d.proxied)
	cpu := newTable(d.out, "", "the apiserver", "direct", "with weir", "ratio", fmt.Sprint("goal: at most ", maxCPURatio))
	cpu.add("CPU time in ms, with the idle cost", millis(d.direct.cpu), millis(d.proxied.cpu), ratio(d.proxied.cpu.Seconds(), d.direct.cpu.Seconds()), "")
	cpu.add("CPU time per write in ms, without it", millis(direct), millis(proxied), ratio(proxied.Seconds(), direct.Seconds()),
		verdict(direct > 0 && proxied.Seconds() <= maxCPURatio*direct.Seconds()))

	custom := d.customDelays.p50()
	builtIn := d.configMapDelays.p50()
	noise := d.configMapDelays.quantile(0.75) - d.configMapDelays.quantile(0.25)
	delay := newTable(d.out, "", "events through weir", "config maps", "custom resource", "noise", "goal: no later, within the noise")
	delay.add("median added delay in ms", millis(builtIn), millis(custom), millis(noise), verdict(custom <= builtIn+noise))

	fmt.Fprintf(d.out, "\nEach CPU time rests on %d writes, at %.1f a second direct and %.1f with weir. "+
		"The idle cost is %.0f ms a second. Each delay rests on %d events.\n",
		writes, float64(writes)/d.direct.elapsed.Seconds(), float64(writes)/d.proxied.elapsed.Seconds(), 1e3*idleCores, len(d.customDelays))
}
