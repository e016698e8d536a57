// Package guides follows the README and docs/guides on a real kube-apiserver. It runs each shell block as it is
// written, but for host names, ports and /etc/kubernetes, and asserts who answered. The package pods stands in for
// the kubelet. A block that cannot run here has `<!-- not run: REASON -->` on the line before it.
package guides

import (
	"context"
	"os"
	"testing"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/cluster"
)

// The tests share one control plane. They run in turn and remove what they installed, because the guides use fixed names.
var (
	plane    *cluster.Cluster
	auditLog *audit.Log
)

func TestMain(m *testing.M) { os.Exit(cluster.Run(m, start)) }

func start(ctx context.Context) (*cluster.Cluster, error) {
	var err error
	if plane, err = cluster.Start(ctx, cluster.Options{SingleAPIServer: true, NoWeir: true}); err != nil {
		return nil, err
	}
	auditLog = audit.NewLog(plane.A)
	return plane, nil
}
