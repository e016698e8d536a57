// The cpu subcommand: CPU time per response in the apiserver, in the floor and in each topology of weir.

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

const (
	cpuCommand = "make bench-cpu"
	// podsPerNode is the density that the bound for one node's pods assumes.
	podsPerNode = 20
	// manyNodes is the number of per-node watchers.
	manyNodes = 5_000
	// filledNamespaces gives each side of a fan-out row a namespace of its own, and leaves one unwatched.
	filledNamespaces = 20
	// rowTimeout ends a row in which a server hangs.
	rowTimeout = 5 * time.Minute
)

// cpuRow is a load and its bounds.
type cpuRow struct {
	title  string
	load   cpuLoad
	bounds []bound
}

// cpuLoad sends the same requests to the sides of a row, and records their costs. An error voids the whole row.
type cpuLoad interface {
	measure(ctx context.Context, r *rowRun) error
}

// cpuRows returns the rows in the order in which they run. The watches come first: every write costs weir more
// once the lists have started the mirrors of further encodings.
func cpuRows() []cpuRow {
	const metadata = ";as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
	const firstRange = "shardSelector=shardRange(object.metadata.uid,'0x0000000000000000','0x1000000000000000')"
	node := "fieldSelector=spec.nodeName%3D" + nodeNames(1)[0]
	return []cpuRow{
		{"500 watchers, a connection each, HTTP/1.1", fanOut{burst: 1, stepsPerTurn: 12, http1: true}, fanOutBounds},
		{"500 watchers, a connection each, HTTP/2", fanOut{burst: 1, stepsPerTurn: 12}, fanOutBounds},
		{"bursts of 16, HTTP/1.1", fanOut{burst: 16, stepsPerTurn: 1, http1: true}, burstBounds},
		{"bursts of 16, HTTP/2", fanOut{burst: 16, stepsPerTurn: 1}, burstBounds},
		{"5,000 watchers of a node each", nodeWatchers{writes: 300}, nodeWatcherBounds},
		{"one node's pods", listing{resource: "pods", query: node, rounds: 150, apiserverEvery: 1}, nodeListBounds},
		{"all pods, JSON", listing{resource: "pods", rounds: 9, apiserverEvery: 3}, podListBounds},
		{"all pods, protobuf", listing{resource: "pods", accept: client.Protobuf, rounds: 9, apiserverEvery: 3}, podListBounds},
		{"all config maps, JSON", listing{resource: "configmaps", rounds: 9, apiserverEvery: 3}, wholeListBounds},
		{"all config maps, protobuf", listing{resource: "configmaps", accept: client.Protobuf, rounds: 9, apiserverEvery: 3}, wholeListBounds},
		{"Table of all pods", listing{resource: "pods", accept: tableMediaType, rounds: 9, apiserverEvery: 3}, tableBounds},
		{"pods in pages of 500", listing{resource: "pods", paged: true, rounds: 2, apiserverEvery: 2}, nil},
		{"pods of one of 16 ranges", listing{resource: "pods", query: firstRange, rounds: 10, apiserverEvery: 2}, nil},
		{"pods by a label with 1 % hits", listing{resource: "pods", query: "labelSelector=tier%3Dtier-000", rounds: 20, apiserverEvery: 2}, nil},
		{"metadata of pods, JSON", listing{resource: "pods", accept: "application/json" + metadata, rounds: 4, apiserverEvery: 2}, nil},
		{"metadata of pods, protobuf", listing{resource: "pods", accept: client.Protobuf + metadata, rounds: 4, apiserverEvery: 2}, nil},
	}
}

func runCPU(ctx context.Context, s settings) error {
	if err := s.checkComparison(); err != nil {
		return err
	}
	options := cluster.Options{
		SingleAPIServer: true, Unseeded: true,
		Flags: []string{"--feature-gates", "ShardedListAndWatch=true"},
		// Auditing the driver's user would count against the apiserver.
		AuditRules: `{"level":"None","users":["admin"]},{"level":"Metadata","verbs":["list","watch"]}`,
	}
	start := time.Now()
	heading := fmt.Sprintf("`%s` on %s; ", cpuCommand, machine())
	return withTestbed(ctx, s, options, func(b *testbed, ctx context.Context) error {
		err := b.compareSides(ctx, heading)
		fmt.Printf("\nAll of it took %s.\n", time.Since(start).Round(time.Second))
		return err
	})
}

// checkComparison finds mistakes in the settings before the cluster is filled.
func (s settings) checkComparison() error {
	const minObjects = 200
	if s.pods < minObjects {
		return fmt.Errorf("VERSUS_PODS is %d, but some rows select nothing with fewer than %d", s.pods, minObjects)
	}
	if !slices.ContainsFunc(cpuRows(), func(row cpuRow) bool { return s.parts.MatchString(row.title) }) {
		return fmt.Errorf("BENCH_PARTS=%q matches no row's title", s.parts)
	}
	return s.checkPrograms()
}

// checkPrograms fails if a selected side or the profiles lack their program.
func (s settings) checkPrograms() error {
	if _, err := os.Stat(s.floor); err != nil && (s.selects(floorSide) || s.selects(relaySide)) {
		return fmt.Errorf("%w; build it with `cargo build --release --bin weir-floor`, or set WEIR_FLOOR_BIN", err)
	}
	return prepareProfiles(s.profiles)
}

// errVoid marks a run that ended with all its rows, of which some have a void figure.
var errVoid = errors.New("some figures are void")

func (b *testbed) compareSides(ctx context.Context, heading string) error {
	objects := b.pods
	fmt.Fprintf(b.out, "%s%s pods on %s nodes and %s config maps.\n", heading, thousands(objects), thousands(objects/podsPerNode), thousands(objects))
	start := time.Now()
	for _, resource := range []string{"pods", "configmaps"} {
		if err := b.fill(ctx, resource, objects, "--nodes", objects/podsPerNode, "--namespaces", filledNamespaces); err != nil {
			return err
		}
	}
	fmt.Fprintf(os.Stderr, "filled in %s\n", time.Since(start).Round(time.Second))
	targets, err := b.startTargets(ctx, nil, floorSide, relaySide)
	defer stopTargets(targets)
	if err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "filled and started in %s\n", time.Since(start).Round(time.Second))
	figures := newFigureTable(b.out)
	var runs []*rowRun
	var voids []error
	for _, row := range cpuRows() {
		if !b.parts.MatchString(row.title) {
			continue
		}
		r := b.runRow(ctx, row, targets)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		r.addFigures(figures)
		runs, voids = append(runs, r), append(voids, r.err())
	}
	printBounds(os.Stdout, runs)
	if b.before != "" {
		printBefore(os.Stdout, runs)
	}
	if err := errors.Join(voids...); err != nil {
		return fmt.Errorf("%w:\n%w", errVoid, err)
	}
	return nil
}

func (b *testbed) runRow(ctx context.Context, row cpuRow, targets []*target) *rowRun {
	ctx, cancel := context.WithTimeout(ctx, rowTimeout)
	defer cancel()
	start := time.Now()
	// The idle processes of 16 shards would disturb the other rows.
	if b.selects(manyShardsSide) && slices.ContainsFunc(row.bounds, func(limit bound) bool { return limit.side == manyShardsSide }) {
		many := b.startWeirTarget(ctx, manyShardsSide, []string{"pods"})
		defer many.stop()
		targets = append(slices.Clone(targets), many)
	}
	r := b.newRowRun(row, targets)
	defer r.writer.Close()
	err := row.load.measure(ctx, r)
	for _, t := range r.tallies {
		t.fail(err)
	}
	r.checkReplicas(ctx)
	r.finish()
	r.explain(os.Stderr, time.Since(start))
	return r
}
