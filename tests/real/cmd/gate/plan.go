// The jobs of `make test-all` and of `make test-long`.

package main

// plan is a Go package, a Rust test binary or a command, in one configuration. With none of them, it is `make test`.
type plan struct {
	name string
	// dir is the Go package, in module or else in tests/real.
	dir    string
	module string
	// rust is the Rust test binary, by its name in Cargo.
	rust    string
	command []string

	// threads is the number of tests that run at a time, if it differs from Go's default.
	threads string

	env []string
	// ignored includes the Rust tests that are marked as ignored.
	ignored bool
	// only and skip select tests: by a regular expression for Go, by substrings with spaces between them for Rust.
	only string
	skip string
	// seconds is the rough wall time on two cores, or 0 if it is small or unknown. Longer jobs start first.
	seconds int
	needs   []*tool
	// programs are those of tests/real/build.sh that a Go package runs besides etcd, kube-apiserver and kubectl.
	programs  []string
	needsWeir bool // left out when an apiserver stands in weir's place
	// alone is set if the tests need all cores: they fill them, or count the proofs that meet weir's own deadlines.
	alone bool
	// waits is set if the tests spend much of their time on timers, and leave a core to the job beside them.
	waits bool
}

const (
	processes = "WEIR_TOPOLOGY=processes"
	overNodes = "WEIR_TOPOLOGY=nodes"
	newest    = "WEIR_RELEASE=newest"
	// In the gate, every second proxy keeps local replicas.
	noReplicas  = "WEIR_LOCAL_REPLICAS=none"
	allReplicas = "WEIR_LOCAL_REPLICAS=all"

	manager   = "kube-controller-manager"
	simulated = "simulated"

	// serveTests are the tests of the suite for what `weir serve` does otherwise than a proxy, and one of each kind of read.
	serveTests = "^Test(MirrorAuditEvents|MetricsAccount|CS03_|EN01_|PG06_Pager|BW01_|WR02_|WR08_|AU13_Mirrors|SH05_ShardedWatches|WatchResumesFromBelow)"
	// oneProcessTests are the simulated scenarios that reach into the process or expect what only one process knows at once.
	oneProcessTests = "memory:: restored_proofs:: resumes:: liveness::a_shard_selector_gets_429_while"
	nodeTests       = "nodes::"
	browserTests    = "monitoring::page:: monitoring::the_page_ monitoring::a_proxy_and_a_shard_node_"
	// heapMetricTest checks the row of a metric that only a build with jemalloc has.
	heapMetricTest = "docs::metrics::"
	releaseTest    = "^TestRelease"
	imageTests     = "^TestImage"
	upgradeTest    = "^TestUpgradeAndBack$"
	slowLinkTest   = "^TestLastingSlowLink$"
	busyTest       = "^TestLoadAloneCausesNoFailOver$"
	// replicaOutages are the outages that reach a local replica otherwise than a shard.
	replicaOutages  = "^TestOutage(Shard|ProxyMoves|Restore|FeedFailsForever|ResourceExceeds)"
	idleTests       = "^Test(BW09_|Idle|Agents)"
	hitRateTests    = "^Test(KubeletWatches|CS03_)"
	moduleTests     = "^TestModule"
	sharedGetsTest  = "^TestFrequentConsistentGets$"
	wholeFaultsTest = "^TestFaults$"
	wholeFleetTest  = "^TestFleet$"
	scriptTests     = "^TestScript"
	kubeadmTest     = "^TestKubeadm$"
	gitOpsTest      = "^TestGitOps$"
)

// The needs of a whole cluster.
var (
	wholePrograms = []string{manager, "kube-scheduler", "hollow"}
	wholeTools    = []*tool{haproxy, namespaces, mounts}
)

// gatePlans are the jobs of `make test-all` that need more than the defaults. Every other Go package with tests is a job
// as well.
var gatePlans = []plan{
	// With a quarter of two cores, its shard nodes fall so far behind that mirrors become stale.
	{name: "suite-processes", dir: "suite", alone: true, env: []string{processes}, needs: []*tool{prometheus}, needsWeir: true},
	{name: "suite", dir: "suite", seconds: 37, only: serveTests, needs: []*tool{promtool}},
	{name: "corpus", dir: "corpus", seconds: 85, waits: true, skip: "^TestSurface$"},
	{name: "faults", dir: "faults", seconds: 30, only: "^TestRF03_RandomFaults", needsWeir: true},
	{name: "fresh", dir: "fresh", seconds: 44, only: "^Test(CS01_BW03_|StaleReads|DS04_|LargeQuiet|FirstWatch|OV05_Cold)"},
	{name: "rights", dir: "rights", seconds: 87, waits: true},
	{name: "localauth", dir: "localauth", seconds: 88, waits: true, needsWeir: true},
	{name: "e2e", dir: "e2e", seconds: 60, waits: true, programs: []string{"e2e", "controllers"}},
	{name: "clients", dir: "unmodified", seconds: 46, waits: true, needs: []*tool{python}},
	{name: "controllers", dir: "controllers", seconds: 68, programs: []string{"controllers"}},
	{name: "sharding", dir: "sharding", seconds: 95, waits: true, needsWeir: true},
	{name: "controllers/go", module: "controllers/go", dir: "...", seconds: 25, waits: true, threads: "8", needsWeir: true},
	{name: "names", dir: "names", seconds: 28, waits: true, needsWeir: true},
	{name: "groups", dir: "groups", seconds: 29, waits: true},
	{name: "ordinary", dir: "ordinary", seconds: 30, waits: true, needsWeir: true},
	{name: "events", dir: "events", seconds: 45, waits: true, needsWeir: true},
	{name: "twin", dir: "twin", seconds: 57, waits: true, needs: []*tool{python}, needsWeir: true},
	{name: "kubelet", dir: "kubelet", seconds: 55},
	{name: "quickstart", dir: "quickstart", seconds: 20, skip: releaseTest + "|" + imageTests, needsWeir: true},
	{name: "guides", dir: "guides", seconds: 105, waits: true, programs: []string{"controllers"}, needs: []*tool{helm, curl, openssl}, needsWeir: true},
	{name: "generator", dir: "generator", seconds: 30, waits: true, needsWeir: true},
	{name: "inputs", dir: "inputs", seconds: 20, needsWeir: true},
	{name: "bench/chart", module: "tests/real/bench/chart", dir: "..."},
	{name: "deploy", dir: "deploy", seconds: 79, needs: []*tool{helm, promtool}},
	{name: "release-scripts", dir: "release", needs: []*tool{git, helm, skopeo, mdBook}, needsWeir: true},
	{name: "forwarder", dir: "forwarder", waits: true, threads: "12", skip: scriptTests, needs: []*tool{haproxy}},
	{name: "node-script", dir: "forwarder", seconds: 60, waits: true, threads: "8", only: scriptTests, needs: []*tool{haproxy}},

	{name: "ruff", command: []string{"tests/ruff.sh"}, needs: []*tool{python}},
	{name: "shellcheck", command: []string{"tests/shellcheck.sh"}, needs: []*tool{git, shellcheck}},
	{name: "docs", command: []string{"make", "docs"}, needs: []*tool{mdBook}},
	{name: "javascript", command: []string{"tests/javascript.sh"}, needs: []*tool{git, npm}},
	{name: "macos", seconds: 230, command: []string{"tests/macos.sh"}, needs: []*tool{macOSTarget}},
	{name: "make-test", alone: true},
	{name: "browser", rust: "command", seconds: 30, only: browserTests + " " + heapMetricTest, ignored: true, needs: []*tool{browser}},
}

// longPlans are the jobs of `make test-long`. They run with WEIR_LONG=1, which gives larger counts, new seeds, and the
// tests that tests/skips.txt lets the gate skip. A job has seconds only if a passing run has measured them.
var longPlans = []plan{
	{name: "suite", dir: "suite", seconds: 305, needs: []*tool{prometheus}},
	{name: "suite-processes", dir: "suite", seconds: 478, env: []string{processes, noReplicas}, needs: []*tool{prometheus}, needsWeir: true},
	{name: "suite-processes-replicas", dir: "suite", seconds: 428, env: []string{processes, allReplicas}, needs: []*tool{prometheus}, needsWeir: true},
	{name: "suite-oldest", dir: "suite", seconds: 315, env: []string{"WEIR_RELEASE=oldest"}, needs: []*tool{prometheus, oldestAPIServer}},
	// These three have no seconds, so that CI does not select them: a new release changes their result, and is a long build.
	{name: "suite-newest", dir: "suite", env: []string{newest}, needs: []*tool{prometheus, newestAPIServer}},
	{name: "corpus-newest", dir: "corpus", env: []string{newest}, needs: []*tool{newestAPIServer}},
	{name: "localauth-newest", dir: "localauth", env: []string{newest}, skip: sharedGetsTest, needs: []*tool{newestAPIServer}, needsWeir: true},
	{name: "corpus", dir: "corpus", seconds: 271},
	{name: "corpus-processes", dir: "corpus", seconds: 60, env: []string{processes, noReplicas}, only: "^TestCorpus$", needsWeir: true},
	{name: "corpus-processes-replicas", dir: "corpus", seconds: 65, env: []string{processes, allReplicas}, only: "^TestCorpus$", needsWeir: true},
	{name: "faults", dir: "faults", seconds: 309, env: []string{noReplicas}, skip: upgradeTest + "|" + busyTest, needsWeir: true},
	{name: "faults-replicas", dir: "faults", seconds: 309, env: []string{allReplicas}, skip: upgradeTest + "|" + busyTest, needsWeir: true},
	{name: "busy", dir: "faults", seconds: 43, only: busyTest, needsWeir: true},
	{name: "upgrade", dir: "faults", seconds: 252, only: upgradeTest, programs: []string{"kube-apiserver-older"}, needsWeir: true},
	{name: "outages", dir: "faults/outages", seconds: 404, env: []string{noReplicas}, needsWeir: true},
	{name: "outages-replicas", dir: "faults/outages", seconds: 144, env: []string{allReplicas}, only: replicaOutages, needsWeir: true},
	{name: "network", dir: "network", seconds: 296, waits: true, skip: slowLinkTest, needs: []*tool{namespaces}, needsWeir: true},
	{name: "network-slow-link", dir: "network", seconds: 329, waits: true, only: slowLinkTest, needs: []*tool{namespaces}, needsWeir: true},
	// It mounts, which not every machine of CI allows, so it has no seconds.
	{name: "memory", dir: "memory", needs: []*tool{namespaces}, needsWeir: true},
	{name: "whole", dir: "whole", seconds: 403, waits: true, skip: wholeFaultsTest + "|" + wholeFleetTest, programs: wholePrograms, needs: wholeTools, needsWeir: true},
	{name: "whole-faults", dir: "whole", waits: true, only: wholeFaultsTest, programs: wholePrograms, needs: wholeTools, needsWeir: true},
	{name: "whole-fleet", dir: "whole", waits: true, only: wholeFleetTest, programs: wholePrograms, needs: wholeTools, needsWeir: true},
	{name: "twin", dir: "twin", seconds: 363, needs: []*tool{python}, needsWeir: true},
	{name: "fresh", dir: "fresh", seconds: 213, skip: idleTests + "|" + hitRateTests},
	{name: "hit-rates", dir: "fresh", seconds: 54, only: hitRateTests, alone: true},
	{name: "fresh-idle", dir: "fresh", seconds: 582, only: idleTests},
	{name: "rights", dir: "rights", seconds: 146},
	{name: "localauth", dir: "localauth", seconds: 158, skip: sharedGetsTest, needsWeir: true},
	{name: "shared-gets", dir: "localauth", seconds: 10, only: sharedGetsTest, needsWeir: true, alone: true},
	{name: "e2e", dir: "e2e", seconds: 499, programs: []string{"e2e", manager}},
	{name: "clients", dir: "unmodified", seconds: 34, env: []string{noReplicas}, needs: []*tool{python, node, curl}},
	{name: "clients-replicas", dir: "unmodified", seconds: 25, env: []string{allReplicas}, needs: []*tool{python, node, curl}},
	{name: "airflow", dir: "airflow", waits: true, needs: []*tool{airflow}, needsWeir: true},
	// It has no seconds, so that CI does not select it: Cilium's agent is a long build.
	{name: "cilium", dir: "cilium", waits: true, needs: []*tool{cilium, haproxy, git}, needsWeir: true},
	// It has no seconds, so that CI does not select it: its packages change from day to day.
	{name: "forwarder-chart-haproxy", dir: "forwarder", waits: true, threads: "8", env: []string{"WEIR_HAPROXY=chart"}, needs: []*tool{chartHAProxy}},
	{name: "controllers", dir: "controllers", seconds: 254, programs: []string{manager}},
	{name: "sharding", dir: "sharding", seconds: 448, skip: moduleTests, needs: []*tool{git}, needsWeir: true},
	{name: "sharding-module", dir: "sharding", only: moduleTests, needs: []*tool{git}, needsWeir: true},
	{name: "jobset", dir: "jobset", seconds: 231, waits: true, programs: []string{"controllers"}, needs: []*tool{jobSet}, needsWeir: true},
	{name: "groups", dir: "groups", seconds: 32, only: "^Test(RL01_|ResourceInSeparateEtcd|NewBuiltInGroup)"},
	{name: "kubelet", dir: "kubelet", seconds: 139},
	{name: "inputs", dir: "inputs", seconds: 69, needsWeir: true},
	{name: "cluster", dir: "internal/cluster", seconds: 82},
	{name: "faulty", dir: "mutations", seconds: 445, needs: []*tool{python}},
	{name: "nodes", dir: "nodes", seconds: 3400, skip: kubeadmTest + "|" + gitOpsTest, needs: []*tool{helm, haproxy, git, skopeo, realNodes}, needsWeir: true},
	{name: "kubeadm", dir: "nodes", env: []string{"WEIR_CLUSTER=kubeadm"}, only: kubeadmTest, needs: []*tool{helm, haproxy, openssl, realNodes}, needsWeir: true},
	{name: "gitops", dir: "nodes", env: []string{"WEIR_CLUSTER=kubeadm"}, only: gitOpsTest, needs: []*tool{helm, haproxy, certManager, realNodes}, needsWeir: true},
	{name: "released", dir: "released", needs: []*tool{git}, needsWeir: true},
	{name: "release", dir: "quickstart", seconds: 900, only: releaseTest, needs: []*tool{git, helm, skopeo, buildah, mdBook}, needsWeir: true},
	// It mounts, which not every machine of CI allows, so it has no seconds.
	{name: "image", dir: "quickstart", only: imageTests, needs: []*tool{git, skopeo, buildah}, needsWeir: true},

	{name: "rust/tests/simulated", rust: simulated, seconds: 413, skip: nodeTests, env: []string{"WEIR_SEEDS=60"}},
	{name: "rust/tests/nodes", rust: simulated, seconds: 171, skip: oneProcessTests, env: []string{overNodes, noReplicas}},
	{name: "rust/tests/nodes-replicas", rust: simulated, seconds: 236, skip: oneProcessTests, env: []string{overNodes, allReplicas}},
	{name: "rust/tests/explorer", rust: "explorer", seconds: 202, env: []string{"WEIR_SEEDS=20000"}},
	{name: "arm64", command: []string{"tests/arm64.sh"}, needs: []*tool{arm64Target, arm64Tools}},
	// Analysing these few lines means analysing all of Kubernetes.
	{name: "vet-programs", seconds: 300, command: []string{
		"go", "-C", "tests/real", "vet", "-tags", "built",
		"./cmd/etcd", "./cmd/kubectl", "./cmd/kube-apiserver", "./cmd/controllers", "./cmd/kube-scheduler", "./cmd/hollow",
	}},
	// The targets include sources by path, so a change elsewhere can break them.
	{name: "fuzz-targets", seconds: 73, command: []string{"cargo", "check", "--quiet", "--manifest-path", "fuzz/Cargo.toml"}, needs: []*tool{cxx}},
}
