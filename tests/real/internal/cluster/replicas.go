// The local replicas of a fleet's proxies.

package cluster

import (
	"context"
	"fmt"
	"slices"

	"weir.dev/tests/real/internal/modes"
)

// HasLocalReplicas reports whether the test mode lets this proxy keep local replicas.
func (m *Member) HasLocalReplicas() bool {
	return modes.HasLocalReplicas(slices.Index(m.fleet.Proxies, m))
}

// replicaArguments turns local replicas off, or leaves them weir's default, which suits any memory limit.
func (f *Fleet) replicaArguments(proxy *Member) []string {
	if f.topology.isMeasured || proxy.HasLocalReplicas() {
		return nil
	}
	return []string{"--local-replica-memory", "0"}
}

// CheckReadPath calls read, and returns nil if that took objects of a v1 resource's JSON mirror from the place that the test
// mode gives this proxy: its local replica, or else only the shard nodes.
func (m *Member) CheckReadPath(ctx context.Context, resource string, read func()) error {
	before, err := m.Metrics(ctx)
	if err != nil {
		return err
	}
	read()
	after, err := m.Metrics(ctx)
	if err != nil {
		return err
	}
	const format = `weir_replica_read_bytes_total{resource=%q,version="v1",encoding="json",replica=%q}`
	local, node := fmt.Sprintf(format, resource, "local"), fmt.Sprintf(format, resource, "node")
	fromLocal, fromNodes := after[local]-before[local], after[node]-before[node]
	if m.HasLocalReplicas() && fromLocal > fromNodes || !m.HasLocalReplicas() && fromNodes > 0 && after[local] == 0 {
		return nil
	}
	return fmt.Errorf("%s read %.0f bytes of %s from a local replica and %.0f from nodes", m.Name, fromLocal, resource, fromNodes)
}
