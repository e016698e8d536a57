// Starting weir in front of chosen apiservers.

package cluster

import "context"

// StartBefore starts a single-process weir in front of the given instances. The caller stops it.
func (c *Cluster) StartBefore(ctx context.Context, name string, mirrors []string, instances ...*Instance) (*Weir, error) {
	config := serveConfig{name: name, mirrors: mirrors}
	for _, instance := range instances {
		config.upstreams = append(config.upstreams, instance.Direct())
	}
	return c.startServe(ctx, config)
}
