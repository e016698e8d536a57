// Starting weir in front of chosen apiservers.

package cluster

import (
	"context"

	"weir.dev/tests/real/internal/client"
)

// StartBefore starts a single-process weir in front of the given instances. The caller stops it.
func (c *Cluster) StartBefore(ctx context.Context, name string, mirrors []string, instances ...*Instance) (*Weir, error) {
	config := serveConfig{name: name, mirrors: mirrors}
	for _, instance := range instances {
		config.upstreams = append(config.upstreams, instance.Direct())
	}
	return c.startServe(ctx, config)
}

// StartBehind starts a single-process weir that knows only the address of the balancer. The caller stops it.
func (c *Cluster) StartBehind(ctx context.Context, name string, mirrors []string, balancer *Relay) (*Weir, error) {
	upstream := client.Endpoint{Name: name, URL: "https://" + balancer.Addr(), CA: c.pki.ca}
	return c.startServe(ctx, serveConfig{name: name, mirrors: mirrors, upstreams: []client.Endpoint{upstream}})
}
