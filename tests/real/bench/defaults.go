// The defaults subcommand: CPU time and bytes for the requests that client-go sends when nothing is configured.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

const (
	defaultsCommand = "make bench-defaults"
	// maxBytesRatio is the goal for weir's bytes on the wire, as a multiple of the apiserver's.
	maxBytesRatio = 1.1
)

// savings returns the goal of a row for the sides that hold the objects, and asks for the ratio of the third.
func savings(factor float64) []bound {
	return []bound{{serveSide, apiserverSide, factor}, {replicaSide, apiserverSide, factor}, {shardsSide, apiserverSide, 0}}
}

// cached adds the goal of a list whose segments are cached.
func cached(factor float64) []bound { return append(savings(factor), bound{shardsSide, serveSide, 3}) }

// likePodRows come first, because the first needs an empty cache and the others list all pods.
func likePodRows() []cpuRow {
	like := func(accept string, mode listMode) defaultList {
		return defaultList{collection: "/api/v1/pods", change: (*rowRun).writeLikePod, accept: accept, mode: mode}
	}
	return []cpuRow{
		{"JSON list, no gzip", like(jsonMediaType, plainList), savings(13.7)},
		{"first JSON list, nothing cached", like(jsonMediaType, firstList), savings(0)},
		{"JSON list", like(jsonMediaType, gzipList), cached(50)},
		{"protobuf list", like(client.Protobuf, gzipList), cached(30)},
		{"streaming list", like(client.Protobuf, streamingList), cached(30)},
	}
}

func variedPodRows() []cpuRow {
	varied := func(accept string, mode listMode) defaultList {
		return defaultList{collection: variedPods, change: (*rowRun).writeVariedPod, accept: accept, mode: mode}
	}
	return []cpuRow{
		{"varied pods: JSON list", varied(jsonMediaType, gzipList), savings(0)},
		{"varied pods: protobuf list", varied(client.Protobuf, gzipList), savings(0)},
		{"varied pods: streaming list", varied(client.Protobuf, streamingList), savings(0)},
	}
}

var fanOutRows = []cpuRow{{"an EndpointSlice to each of 1,000 nodes", fanOut{}, append(savings(0), bound{serveSide, floorSide, 2})}}

// defaultsRun collects the rows of a run.
type defaultsRun struct {
	*testbed
	targets []*target
	figures table
	runs    []*rowRun
}

func runDefaults(ctx context.Context, s settings) error {
	if err := s.checkPrograms(); err != nil {
		return err
	}
	options := cluster.Options{SingleAPIServer: true, Unseeded: true, AuditRules: `{"level":"None"}`}
	heading := fmt.Sprintf("`%s` on %s; %s pods of 7 KB, %d of which change between two lists.\n",
		defaultsCommand, currentConditions(), thousands(s.pods), writesPerList)
	var output strings.Builder
	err := withTestbed(ctx, s, options, func(b *testbed, ctx context.Context) error {
		b.out = io.MultiWriter(b.out, &output)
		fmt.Fprint(b.out, heading)
		return (&defaultsRun{testbed: b}).run(ctx)
	})
	if err != nil || s.document == "" {
		return err
	}
	return publish(s.document, defaultsCommand, output.String())
}

func (d *defaultsRun) run(ctx context.Context) (err error) {
	if err := d.fill(ctx, "pods", d.pods, "--nodes", d.pods/podsPerNode, "--namespaces", filledNamespaces); err != nil {
		return err
	}
	cache, err := d.cacheShare(ctx)
	if err != nil {
		return err
	}
	if err := d.defineWorkloads(ctx, openSchema); err != nil {
		return err
	}
	d.targets, err = d.startTargets(ctx, workloadsName, slicesName)
	defer stopTargets(d.targets)
	if err != nil {
		return err
	}
	d.figures = newTable(d.out, "", "CPU time for each", apiserverSide, floorSide, serveSide, replicaSide, shardsSide, "KB: apiserver", "weir", "from shards")
	errs := []error{d.measure(ctx, likePodRows(), nil), d.measure(ctx, fanOutRows, d.createEndpointSlices)}
	sentences := []string{cache}
	for _, t := range d.targets {
		if t.name == serveSide && t.startErr == nil && d.parts.MatchString("fleet") {
			sentence, err := d.underFleet(ctx, t)
			sentences, errs = append(sentences, sentence), append(errs, err)
		}
	}
	errs = append(errs, d.measure(ctx, variedPodRows(), d.createVariedPods), d.measure(ctx, customRows(), d.createWorkloads))
	for _, r := range d.runs {
		r.addDelays(d.out)
	}
	fmt.Fprintf(d.out, "\n%s\n", strings.Join(sentences, "\n"))
	printBounds(os.Stdout, d.runs)
	if d.before != "" {
		printBefore(os.Stdout, d.runs)
	}
	return errors.Join(errs...)
}

// measure runs the selected rows, after prepare if there are any.
func (d *defaultsRun) measure(ctx context.Context, rows []cpuRow, prepare func(context.Context) error) error {
	var voids []error
	for _, row := range rows {
		if !d.parts.MatchString(row.title) {
			continue
		}
		if prepare != nil {
			if err := prepare(ctx); err != nil {
				return err
			}
			prepare = nil
		}
		r := d.runRow(ctx, row, d.targets)
		direct, own := r.wireBytesEach(apiserverSide), r.wireBytesEach(serveSide)
		d.figures.add(r.title, r.figure(apiserverSide), r.figure(floorSide), r.figure(serveSide), r.figure(replicaSide),
			r.figure(shardsSide), kilobytes(direct), kilobytes(own), kilobytes(r.shardBytesEach()))
		fmt.Fprintf(os.Stderr, "    bytes: %.2fx the apiserver's (≤ %g): %s\n", own/direct, maxBytesRatio, verdict(own > 0 && own <= maxBytesRatio*direct))
		r.explainDelays(os.Stderr)
		d.runs, voids = append(d.runs, r), append(voids, r.err())
	}
	return errors.Join(append(voids, ctx.Err())...)
}

// cacheShare fills the cache of a weir of its own with every form of the list of pods, and compares it with the mirrors.
func (d *defaultsRun) cacheShare(ctx context.Context) (string, error) {
	// Only a process with a limit reports the bytes that it holds.
	t := d.startWeirTarget(ctx, serveSide, []string{"pods"}, "--memory-limit", "16Gi")
	defer t.stop()
	if t.startErr != nil {
		return "", t.startErr
	}
	held := func() (float64, error) {
		// The gauge is set once a second.
		if err := sleep(ctx, 3*time.Second); err != nil {
			return 0, err
		}
		metrics, err := t.weir.Metrics(ctx)
		return metrics["weir_memory_accounted_bytes"], err
	}
	errs := []error{t.awaitMirror(ctx, "pods", client.Protobuf)}
	mirrors, err := held()
	c := newClient(t.endpoint, cluster.AdminToken)
	defer c.Close()
	for _, accept := range []string{jsonMediaType, client.Protobuf} {
		for _, query := range []string{"resourceVersion=0", streamingQuery + "&timeoutSeconds=3"} {
			_, errList := get(ctx, c, "/api/v1/pods?"+query, withGzip(accept))
			errs = append(errs, errList)
		}
	}
	all, errAll := held()
	return fmt.Sprintf("The cache of compressed lists adds up to %.0f %% to the memory of the mirrors.",
		100*(all-mirrors)/mirrors), errors.Join(append(errs, err, errAll)...)
}

// underFleet measures the small lists of one user, alone and while the pods of another list all pods.
func (d *defaultsRun) underFleet(ctx context.Context, t *target) (string, error) {
	const fleetTokens, duration = 500, 10 * time.Second
	if err := errors.Join(d.createAgentRole(ctx), t.awaitMirror(ctx, "pods", client.Protobuf)); err != nil {
		return "", err
	}
	agents, err := d.createAgents(ctx, "fleet", nodeNames(scale(d.settings, fleetTokens)))
	if err != nil {
		return "", err
	}
	var tokens []string
	for _, a := range agents {
		tokens = append(tokens, a.token)
	}
	other := newClient(t.endpoint, cluster.AdminToken)
	defer other.Close()
	alone, err := timeSmallLists(ctx, other, scale(d.settings, duration))
	if err != nil {
		return "", err
	}
	stop, err := startNoise(ctx, t.endpoint, tokens)
	if err != nil {
		return "", err
	}
	during, err := timeSmallLists(ctx, other, scale(d.settings, duration))
	served, rejected, errNoise := stop()
	fmt.Fprintf(os.Stderr, "the crowd: %s lists, %s rejections\n", thousands(served), thousands(rejected))
	return fmt.Sprintf("While %d clients list all pods, another user's small list takes %s ms at the 99th percentile, instead of %s ms.",
		len(tokens), millis(during.p99()), millis(alone.p99())), errors.Join(err, errNoise)
}

// wireBytesEach returns the size of one response as it was sent, or 0 if the side has no figure.
func (r *rowRun) wireBytesEach(side string) float64 {
	if t := r.tally(side); t != nil && t.void == nil {
		return float64(t.wireBytes) / float64(t.responses)
	}
	return 0
}

// shardBytesEach returns the bytes between the shard nodes and the proxy for one list, or 0 if they were not measured.
func (r *rowRun) shardBytesEach() float64 {
	if t := r.tally(shardsSide); t != nil && t.void == nil {
		return max(0, float64(t.loopbackBytes-t.wireBytes)/float64(t.responses))
	}
	return 0
}

func kilobytes(bytes float64) string {
	if bytes == 0 {
		return "-"
	}
	if bytes < 10_000 {
		return fmt.Sprintf("%.2f", bytes/1_000)
	}
	return thousands(int(bytes+500) / 1_000)
}
