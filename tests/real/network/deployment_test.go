// weir's processes on their hosts, and the roles that the nodes have taken.

package network

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const (
	// The chart's defaults.
	shards   = 4
	replicas = 2
	// listenPort makes rendezvous hashing, which is the same in all releases, put both feeds on one node.
	listenPort = ":7444"
	adminPort  = ":9090"
)

type deployment struct {
	*cluster.Fleet
	hosts map[string]host
	// feed is the node that runs both feeds before the fault.
	feed *cluster.Member
	// followed are the other nodes from which the proxy without local replicas then takes the busy resource's events.
	followed []*cluster.Member
}

// deploy starts new processes on new hosts, so that no test inherits a backoff or a moved feed.
func deploy(t *testing.T) *deployment {
	d := &deployment{hosts: map[string]host{}}
	placements := map[string]cluster.Placement{}
	for _, name := range hostNames {
		d.hosts[name] = newHost(t, name)
		address := addressOf(name)
		placements[name] = cluster.Placement{Launcher: d.hosts[name].Launcher, Listen: address + listenPort, Admin: address + adminPort}
	}
	apiserver := plane.A.Direct()
	apiserver.URL = strings.Replace(apiserver.URL, "127.0.0.1", router.Address, 1)
	kubeconfig, err := plane.WriteKubeconfig("routed", apiserver, cluster.WeirToken)
	must(t, err)
	d.Fleet, err = plane.Deploy(t.Context(), cluster.Deployment{
		Name: strings.ReplaceAll(t.Name(), "/", "-"), Kubeconfig: kubeconfig, HasOneAddress: true,
		Mirrors: []string{busyResource, quietResource},
		Topology: cluster.Topology{
			Shards: shards, Replicas: replicas, Proxies: 2, Placements: placements, ProxyArguments: []string{"--goaway-chance", "0"},
		},
	})
	must(t, err)
	t.Cleanup(d.Close)
	must(t, d.AwaitReady(t.Context()))
	d.findFeed(t)
	d.awaitReadPaths(t)
	return d
}

func (d *deployment) findFeed(t *testing.T) {
	// Nodes that have started before their preferred feed return to it after more than a minute.
	wait.Eventually(t, "both feeds on one node", 4*wait.Timeout, func() error {
		feeds, err := d.NodeMetric(t.Context(), "weir_feeds")
		must(t, err)
		running := slices.DeleteFunc(slices.Clone(d.Nodes), func(node *cluster.Member) bool { return feeds[node] == 0 })
		if len(running) != 1 {
			return fmt.Errorf("%d nodes run a feed", len(running))
		}
		d.feed = running[0]
		return nil
	})
}

// awaitReadPaths lists until one proxy reads from the nodes, and the other from local replicas.
func (d *deployment) awaitReadPaths(t *testing.T) {
	for _, proxy := range d.Proxies {
		c := client.New(proxy.Endpoint(), cluster.AdminToken, "weir-suite/start")
		defer c.Close()
		wait.Eventually(t, "the read path of "+proxy.Name, wait.Timeout, func() (last error) {
			for _, resource := range []string{busyResource, quietResource} {
				list := func() { c.Get(t, pathOf(resource)+"?resourceVersion=0") }
				if err := proxy.CheckReadPath(t.Context(), resource, list); err != nil {
					last = err
				}
			}
			if last != nil {
				wait.Sleep(t.Context(), cachedInterval)
			}
			return last
		})
	}
}

func (d *deployment) findFollowed(t *testing.T, load func() error) {
	followed, err := d.Followed(t.Context(), load)
	must(t, err)
	d.followed = slices.DeleteFunc(followed, func(node *cluster.Member) bool { return node == d.feed })
}

// startedFeeds counts the feeds of a resource in the nodes' logs. The audit log cannot tell them from reconnects.
func (d *deployment) startedFeeds(t *testing.T, resource string) int {
	started := 0
	for _, node := range d.Nodes {
		log, err := os.ReadFile(node.Process().Log)
		must(t, err)
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, "feed started") && strings.Contains(line, resource) {
				started++
			}
		}
	}
	return started
}
