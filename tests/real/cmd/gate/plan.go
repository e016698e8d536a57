// The jobs of a run: which packages run in which configuration, and which tests need the machine to themselves.

package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// defaultLanes is one job for each of two cores. With more, tests time out for lack of CPU. The long mode has tests that
// measure time.
func defaultLanes(long bool) int {
	if long {
		return 1
	}
	return 2
}

const (
	oldestJob = "suite-oldest"
	processes = "WEIR_TOPOLOGY=processes"
	// The long mode runs a sharded job once with each of these. The second run's name has replicasSuffix.
	noReplicas     = "WEIR_LOCAL_REPLICAS=none"
	allReplicas    = "WEIR_LOCAL_REPLICAS=all"
	replicasSuffix = "-replicas"
	// shardedRust is the Rust job that runs a proxy over shard nodes.
	shardedRust = "rust/tests/nodes"
	// exclusiveFaults measure a gap, or load every core on purpose.
	exclusiveFaults = "^(TestKilledShardGap|TestLoadAloneCausesNoFailOver)$"
	// exclusiveFresh counts the proofs that arrive within the default time limit.
	exclusiveFresh = "^TestCS03_MirrorsServeMostRequests$"
)

// configured are the Go packages that need more than the defaults. Every other package with tests is a job as well.
var configured = []goPackage{
	{name: "suite", dir: "suite", seconds: 250},
	{name: "suite-processes", dir: "suite", seconds: 260, env: []string{processes}, needsWeir: true, sharded: true},
	{name: oldestJob, dir: "suite", seconds: 200, env: []string{"WEIR_RELEASE=oldest"}, longOnly: true},
	{name: "corpus", dir: "corpus", seconds: 220},
	{name: "corpus-processes", dir: "corpus", seconds: 40, env: []string{processes}, only: "^TestCorpus$", needsWeir: true, sharded: true},
	{name: "faults", dir: "faults", seconds: 170, skip: exclusiveFaults, needsWeir: true, sharded: true},
	{name: "faults-exclusive", dir: "faults", only: exclusiveFaults, exclusive: true, needsWeir: true, sharded: true},
	{name: "faults/outages", dir: "faults/outages", needsWeir: true, sharded: true},
	{name: "fresh", dir: "fresh", seconds: 210, skip: exclusiveFresh},
	{name: "fresh-exclusive", dir: "fresh", only: exclusiveFresh, exclusive: true},
	{name: "rights", dir: "rights", seconds: 200},
	{name: "localauth", dir: "localauth", seconds: 50, needsWeir: true},
	{name: "e2e", dir: "e2e", seconds: 100},
	{name: "clients", dir: "clients", seconds: 50, sharded: true},
	{name: "controllers", dir: "controllers", seconds: 45},
	{name: "sharding", dir: "sharding", seconds: 110, needsWeir: true},
	{name: "controllers/go", module: "controllers/go", dir: "...", seconds: 20, needsWeir: true},
	{name: "names", dir: "names", seconds: 40, needsWeir: true},
	{name: "groups", dir: "groups", seconds: 65},
	{name: "kubelet", dir: "kubelet", seconds: 55},
	{name: "quickstart", dir: "quickstart", seconds: 25, needsWeir: true},
	{name: "guides", dir: "guides", seconds: 50, needsWeir: true},
	{name: "inputs", dir: "inputs", seconds: 20, needsWeir: true},
	{name: "deploy", dir: "deploy", seconds: 90},
}

// rustSeconds are the rough wall times of the Rust test binaries that take more than a few seconds.
var rustSeconds = map[string]int{
	"rust/tests/nodes": 160, "rust/tests/simulated": 90, "rust/shard-node": 40, "rust/shard-node/nodes": 25,
	"rust/cli/command": 20, "rust/tests/explorer": 15, "rust/proxy": 15, "rust/upstream": 10,
}

// exclusiveRust names, by job, the tests that depend on an idle machine. tests/fast.sh skips them.
var exclusiveRust = map[string][]string{
	"rust/tests/simulated": {"overload::ov02_", checksumScenario},
	"rust/tests/nodes":     {checksumScenario},
	"rust/cli/command":     {"drain::"},
}

// saturatingRust fills both cores by itself. Beside it, other jobs' timeouts expire, and so do its own.
const saturatingRust = "rust/tests/nodes"

// checksumScenario waits for a second comparison, and weir reuses the first for 100 times as long as it took.
const checksumScenario = "self_checks::a_large_cluster_scoped_"

// realJobs has a job for every Go package with tests, so that a new package cannot be forgotten.
func realJobs(ctx context.Context, s settings) ([]job, error) {
	packages := slices.Clone(configured)
	list := command{dir: s.root + "/tests/real", args: []string{
		"go", "list", "-e", "-find", "-f", "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}", "./...",
	}}
	outcome := list.run(ctx, func(line []byte) {
		dir := strings.TrimPrefix(strings.TrimSpace(string(line)), "weir.dev/tests/real/")
		// The package cases runs last, on the results of all others.
		if dir != "cases" && !slices.ContainsFunc(configured, func(p goPackage) bool { return p.dir == dir }) {
			packages = append(packages, goPackage{name: dir, dir: dir})
		}
	})
	if outcome.err != nil {
		return nil, fmt.Errorf("go list: %s", outcome.text())
	}
	var jobs []job
	if s.long {
		packages = inBothReplicaModes(packages)
	}
	for _, p := range packages {
		if p.name == s.job || (s.long || !p.longOnly) && !(s.plain && p.needsWeir) {
			jobs = append(jobs, goJob(s, p))
		}
	}
	return jobs, nil
}

// inBothReplicaModes replaces each sharded package by one without local replicas and one with them in every proxy.
func inBothReplicaModes(packages []goPackage) []goPackage {
	var both []goPackage
	for _, p := range packages {
		if p.sharded {
			replicated := p
			replicated.name += replicasSuffix
			replicated.env = append(slices.Clone(p.env), allReplicas)
			both = append(both, replicated)
			p.env = append(slices.Clone(p.env), noReplicas)
		}
		both = append(both, p)
	}
	return both
}
