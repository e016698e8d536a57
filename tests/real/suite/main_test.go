// Package suite tests weir against the real etcd, kube-apiserver, kubectl and client-go. All tests of a run
// share one control plane. Tests that disrupt its apiservers run first and serially; the others run in
// parallel, each in its own namespace.
//
// WEIR_PLAIN=1 substitutes an apiserver for weir, to validate the expectations. WEIR_TOPOLOGY=processes runs
// weir as shard nodes and proxies; each test then uses a single proxy.
package suite

import (
	"context"
	"os"
	"testing"

	"k8s.io/klog/v2"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// plane is the control plane of this run.
var plane *cluster.Cluster

// mirroredResources are the resources that weir mirrors from startup.
var mirroredResources = []string{
	"pods", "configmaps", "secrets", "nodes", "services", "namespaces", "deployments.apps",
	"gauges.metering.weir.test", "depots.metering.weir.test",
}

func TestMain(m *testing.M) {
	modes.EnableInconsistencyDetector()
	modes.SetParallelism(16)
	klog.SetLogger(klog.Logger{}) // silence client-go's reconnect logging
	// The collections are small, and the tests assert that mirrors serve their consistent reads.
	cluster.DisableDirectReads()
	os.Exit(cluster.Run(m, startPlane))
}

func startPlane(ctx context.Context) (*cluster.Cluster, error) {
	var flags []string
	if modes.IsNewest() {
		// The feature is on by default since 1.38, and the tests also need apiservers that ignore a shard selector.
		flags = []string{"--feature-gates", "ShardedListAndWatch=false"}
	}
	var err error
	plane, err = cluster.Start(ctx, cluster.Options{
		Flags: flags, Arguments: []string{cluster.AccessLogFlag},
		Mirrors: mirroredResources, Topology: cluster.TopologyFromEnv(), Gated: true, Plain: modes.IsPlain(), Fault: os.Getenv("WEIR_FAULT"),
	})
	return plane, err
}
