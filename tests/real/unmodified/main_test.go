// Package unmodified runs unmodified clients against weir: client-go, kubectl, controller-runtime, kube-rs and
// the Python client. They share one scenario in phases: initial objects, changes
// during proxy restarts, and a network partition during which their revisions are compacted. Each client is
// then checked on its final cache, its reported events, and the source of its responses.
package unmodified

import (
	"context"
	"fmt"
	"os"
	"testing"

	"k8s.io/klog/v2"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// plane is the control plane of this run.
var plane *cluster.Cluster

func TestMain(m *testing.M) {
	modes.EnableInconsistencyDetector()
	klog.SetLogger(klog.Logger{}) // silence the clients' reconnect logging
	log.SetLogger(klog.Logger{})
	// The collections are small, and the clients are to read them from mirrors.
	cluster.DisableDirectReads()
	os.Exit(cluster.Run(m, start))
}

func start(ctx context.Context) (*cluster.Cluster, error) {
	var callers []string
	for i, f := range testClients {
		const uids = 100
		callers = append(callers, fmt.Sprintf("%s,%[1]s,%d,readers", f.name, uids+i))
	}
	var err error
	plane, err = cluster.Start(ctx, cluster.Options{
		Mirrors:         []string{"configmaps", "gauges.metering.weir.test"},
		Topology:        cluster.Topology{Shards: 2, Replicas: 1, Proxies: 2},
		SingleAPIServer: true,
		Plain:           modes.IsPlain(),
		Fault:           os.Getenv("WEIR_FAULT"),
		Users:           callers,
		Arguments:       []string{cluster.AccessLogFlag},
	})
	return plane, err
}
