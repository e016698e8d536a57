// The faults, made with nftables and tc.

package network

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/cluster"
)

// fault damages the network around a node. Its repair fails the test if no packet was affected.
type fault func(t *testing.T, d *deployment, node *cluster.Member) (repair func())

func vanishedHost(t *testing.T, d *deployment, node *cluster.Member) func() {
	return d.dropOnLinks(t, "", node)
}

// zoneNodes is the share of the largest of three zones.
const zoneNodes = 3

// lostZone cuts off the node and further followed nodes. Every shard keeps a replica.
func lostZone(t *testing.T, d *deployment, node *cluster.Member) func() {
	zone := []*cluster.Member{node}
	for _, other := range d.followed {
		if other.Shard != node.Shard && len(zone) < zoneNodes {
			zone = append(zone, other)
		}
	}
	return d.dropOnLinks(t, "", zone...)
}

// oneWayPartition keeps the node's packets from the proxies. The other nodes still hear it.
func oneWayPartition(t *testing.T, d *deployment, node *cluster.Member) func() {
	proxies := addressOf(d.Proxies[0].Name) + ", " + addressOf(d.Proxies[1].Name)
	return drop(t, fmt.Sprintf("iifname %s ip daddr { %s }", node.Name, proxies), router)
}

func loss(t *testing.T, d *deployment, node *cluster.Member) func() {
	return d.dropOnLinks(t, "numgen random mod 100 < 5", node)
}

// wrongMTU drops large packets without an ICMP message, so that heartbeats pass and objects do not.
func wrongMTU(t *testing.T, d *deployment, node *cluster.Member) func() {
	return d.dropOnLinks(t, "meta length > 1400", node)
}

// slowLink lets the node send half of its events.
func slowLink(t *testing.T, d *deployment, node *cluster.Member) func() {
	// A node sends its shard's events to one proxy. The feed sends every event to each replica, and to a local replica.
	bytesPerSecond := busyRate * payloadBytes / shards
	if node == d.feed {
		bytesPerSecond = busyRate * payloadBytes * (replicas + 1)
	}
	h := d.hosts[node.Name]
	h.run(t, "tc qdisc add dev %s root tbf rate %dbps burst 8k latency 100ms", h.Name, bytesPerSecond/2)
	return func() {
		expectCounted(t, "overlimits", h.run(t, "tc -s qdisc show dev %s; tc qdisc delete dev %[1]s root", h.Name))
	}
}

// dropOnLinks drops the matching packets of the nodes' links. Each end drops what it receives, because a sender's TCP
// would be told of a drop.
func (d *deployment) dropOnLinks(t *testing.T, match string, nodes ...*cluster.Member) func() {
	var names []string
	for _, node := range nodes {
		names = append(names, node.Name)
	}
	match = fmt.Sprintf("iifname { %s } %s", strings.Join(names, ", "), match)
	ends := []host{router}
	for _, name := range names {
		ends = append(ends, d.hosts[name])
	}
	return drop(t, match, ends...)
}

// drop discards the matching packets that arrive at the hosts. One of them must get such a packet. Not all do: a node that
// receives no object and serves no proxy sends nothing large.
func drop(t *testing.T, match string, hosts ...host) (repair func()) {
	for _, h := range hosts {
		h.run(t, "echo 'table ip fault { chain arriving { type filter hook prerouting priority 0; %s counter drop; }; }' | nft -f -", match)
	}
	return func() {
		var statistics strings.Builder
		for _, h := range hosts {
			statistics.WriteString(h.run(t, "nft list table ip fault; nft delete table ip fault"))
		}
		expectCounted(t, "packets", statistics.String())
	}
}

func expectCounted(t *testing.T, counter, statistics string) {
	if !regexp.MustCompile(counter + ` [1-9]`).MatchString(statistics) {
		t.Errorf("the fault affected no packet:\n%s", statistics)
	}
}
