// Finding the nodes from which the proxies take events.

package cluster

import (
	"cmp"
	"context"
	"slices"
)

// Followed calls load, which must cause events for a watcher. It returns, for each shard, the node that sent the
// proxies the most bytes of events meanwhile. The busiest comes first.
func (f *Fleet) Followed(ctx context.Context, load func() error) ([]*Member, error) {
	before, err := f.flushedBytes(ctx)
	if err != nil {
		return nil, err
	}
	if err := load(); err != nil {
		return nil, err
	}
	after, err := f.flushedBytes(ctx)
	busierFirst := func(a, b *Member) int { return cmp.Compare(after[b]-before[b], after[a]-before[a]) }
	var followed []*Member
	for shard := range f.topology.Shards {
		followed = append(followed, slices.MinFunc(f.Replicas(shard), busierFirst))
	}
	slices.SortFunc(followed, busierFirst)
	return followed, err
}

func (f *Fleet) flushedBytes(ctx context.Context) (map[*Member]float64, error) {
	return f.NodeMetric(ctx, "weir_node_flush_bytes_total")
}

// NodeMetric returns the sum of a metric at each node.
func (f *Fleet) NodeMetric(ctx context.Context, name string) (map[*Member]float64, error) {
	sums := map[*Member]float64{}
	for _, node := range f.Nodes {
		metrics, err := node.Metrics(ctx)
		if err != nil {
			return nil, err
		}
		sums[node] = metrics.Sum(name)
	}
	return sums, nil
}
