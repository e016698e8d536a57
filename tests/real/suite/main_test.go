// Package suite judges weir with the real etcd, kube-apiserver, kubectl and client-go. One control plane serves all tests
// of a run; tests that disturb its apiservers come first and one by one, the others run side by side in namespaces of
// their own. With WEIR_PLAIN=1 an apiserver stands in weir's place, which shows that the expectations themselves hold. With
// WEIR_TOPOLOGY=processes weir is shard nodes and proxies instead of one process; each test then keeps to one proxy.
package suite

import (
	"context"
	"os"
	"testing"

	"k8s.io/klog/v2"

	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/modes"
)

// plane is the control plane of this run.
var plane *cluster.Cluster

// mirrors are the kinds that weir mirrors from the start.
var mirrors = []string{
	"pods", "configmaps", "secrets", "nodes", "services", "namespaces", "deployments.apps",
	"gauges.metering.weir.test", "depots.metering.weir.test",
}

func TestMain(m *testing.M) {
	modes.Detecting()
	modes.AtOnce(32)
	klog.SetLogger(klog.Logger{}) // client-go tells of every reconnect; the tests say what matters
	os.Exit(cluster.Run(m, startPlane))
}

func startPlane(ctx context.Context) (*cluster.Cluster, error) {
	var err error
	plane, err = cluster.Start(ctx, cluster.Options{
		Mirrors: mirrors, Topology: cluster.ChosenTopology(), Gated: true, Plain: modes.IsPlain(), Fault: os.Getenv("WEIR_FAULT"),
		// Who answers is not to depend on how busy the machine is.
		Arguments: []string{"--proof-limit", "3s"},
	})
	return plane, err
}
