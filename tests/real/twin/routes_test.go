// The ways in which a client reaches the apiservers.

package twin

import (
	"fmt"
	"net"
	"slices"
	"strings"

	"k8s.io/client-go/rest"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

type routeName string

const (
	// direct is the load balancer, without weir.
	direct routeName = "direct"
	// single is `weir serve` with --upstream for each instance.
	single routeName = "single"
	// sharded is a proxy and two shard nodes, with --upstream for each instance.
	sharded routeName = "sharded"
	// balanced is `weir serve` in front of the load balancer.
	balanced routeName = "balanced"
	// balancedSharded is a proxy and two shard nodes in front of the load balancer.
	balancedSharded routeName = "balanced-sharded"
)

type route struct {
	name     routeName
	endpoint client.Endpoint
	agent    string
}

// userAgent has the form of client-go's default, so that weir sends GOAWAY as it does to real controllers.
func userAgent(number int) string { return fmt.Sprintf("twin/%d (test) kubernetes/unknown", number) }

// startRoutes starts the weirs that the fault concerns. For a fault of instance A, it puts every feed and client on A: one that
// happened to use B would show nothing.
func startRoutes(p *plane, f fault) []route {
	p.B.Relay.Refuse(f.isOfInstances)
	routes := []route{{name: direct, endpoint: p.balancer.endpoint, agent: userAgent(0)}}
	for _, name := range f.weirs() {
		p.weirs[name] = deploy(p, name, f.weirArguments)
		routes = append(routes, route{name: name, endpoint: p.weirs[name].Proxies[0].Endpoint(), agent: userAgent(0)})
	}
	for _, fleet := range p.weirs {
		p.must(fleet.AwaitReady(p.t.Context()))
	}
	if !f.isOfInstances {
		return routes
	}
	loadMirrors(p, routes)
	p.B.Relay.Refuse(false)
	for i, r := range routes {
		if r.name == single || r.name == sharded {
			agentThatReaches(p, r, p.B) // until weir uses B again, every agent reaches A
		}
		routes[i].agent = agentThatReaches(p, r, p.A)
	}
	return routes
}

func deploy(p *plane, name routeName, arguments []string) *cluster.Fleet {
	kubeconfig, err := p.WriteKubeconfig(string(name), p.balancer.endpoint, weirUser)
	p.must(err)
	deployment := cluster.Deployment{Name: string(name), Kubeconfig: kubeconfig, Arguments: arguments}
	deployment.HasOneAddress = name == balanced || name == balancedSharded
	if name == sharded || name == balancedSharded {
		deployment.Topology = cluster.Topology{Shards: 2, Replicas: 1, Proxies: 1}
	}
	fleet, err := p.Deploy(p.t.Context(), deployment)
	p.must(err)
	p.t.Cleanup(func() {
		fleet.Close()
		if p.t.Failed() {
			p.t.Logf("end of the log of the %s weir:\n%s", name, fleet.Proxies[0].Process().Tail())
		}
	})
	return fleet
}

func loadMirrors(p *plane, routes []route) {
	readers := slices.DeleteFunc(slices.Clone(kinds), func(k kind) bool { return !k.readsMirror })
	for _, r := range startServed(p, routes, readers) {
		r.stop()
	}
}

// agentThatReaches finds a user agent whose requests go to the instance. weir pins a client by its token and user agent.
func agentThatReaches(p *plane, r route, instance *cluster.Instance) string {
	_, port, err := net.SplitHostPort(instance.Address())
	p.must(err)
	var agent string
	attempt := 0
	wait.Eventually(p.t, fmt.Sprintf("%s reaches instance %s", r.name, instance.Name), waitTimeout, func() error {
		attempt++
		agent = userAgent(attempt)
		c := client.New(r.endpoint, p.token, agent)
		defer c.Close()
		response, err := c.Send(p.t.Context(), client.Request{Path: "/api"}) // has the address of the instance
		if err == nil && !strings.Contains(string(response.Body), ":"+port+`"`) {
			err = fmt.Errorf("/api is %s", response.Body)
		}
		return err
	})
	return agent
}

// config returns the configuration of a client with a connection of its own.
func (r route) config(token string) *rest.Config {
	return &rest.Config{
		Host:            r.endpoint.URL,
		TLSClientConfig: rest.TLSClientConfig{CAData: r.endpoint.CA},
		BearerToken:     token,
		UserAgent:       r.agent,
		QPS:             -1,
		Dial:            (&net.Dialer{}).DialContext, // client-go shares no transport that has its own dialer
	}
}
