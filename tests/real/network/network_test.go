// The scenarios: clients must not notice one bad node, link or zone.

package network

import (
	"testing"
	"time"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// faultDuration exceeds the 15 s within which a stale mirror ends its watches.
const faultDuration = 17 * time.Second

// afterRepair lets retransmissions reach the node, so that its return is part of the test.
const afterRepair = 2 * time.Second

func TestFaults(t *testing.T) {
	table := newReport(t)
	for _, c := range []struct {
		name  string
		fault fault
		nodes int
	}{
		{"host", vanishedHost, 1},
		{"zone", lostZone, zoneNodes},
		{"one-way", oneWayPartition, 1},
		{"slow", slowLink, 1},
		{"loss", loss, 1},
		{"mtu", wrongMTU, 1},
	} {
		// The feed may move once, and each node that was cut off may start a feed before it finds the others again.
		limit := maxCost(1 + c.nodes)
		t.Run(c.name+"-feed", scenario{c.fault, feedNode, faultDuration, limit, table}.run)
		t.Run(c.name+"-other", scenario{c.fault, followedNode, faultDuration, limit, table}.run)
	}
}

// The nodes prefer the feed behind the slow link, and must not keep returning to it.
func TestLastingSlowLink(t *testing.T) {
	scenario{slowLink, feedNode, 5 * time.Minute, maxCost(2), newReport(t)}.run(t)
}

func feedNode(d *deployment) *cluster.Member     { return d.feed }
func followedNode(d *deployment) *cluster.Member { return d.followed[0] }

type scenario struct {
	fault    fault
	node     func(*deployment) *cluster.Member
	duration time.Duration
	limit    upstreamCost // for each mirror
	report   *report
}

func (s scenario) run(t *testing.T) {
	l := newLoad(t)
	d := deploy(t)
	l.startInformers(t, d)
	d.findFollowed(t, func() error { return l.writeAll(t.Context()) })
	l.start(t, d)
	l.expectCurrent(t, "before the fault")
	busyCost := meterUpstream(t, d, busyResource, s.limit)
	quietCost := meterUpstream(t, d, quietResource, s.limit)

	start := time.Now()
	s.endure(t, d, l)
	wait.Sleep(t.Context(), afterRepair)

	l.verify(t)
	expectNonePassed(t, start)
	s.report.add(t.Name(), l.figures(l.busy, start, busyCost()), l.figures(l.quiet, start, quietCost()))
	if t.Failed() {
		for _, member := range append([]*cluster.Member{s.node(d)}, d.Proxies...) {
			t.Logf("the log of %s ends:\n%s", member.Name, member.Process().Tail())
		}
	}
}

// endure keeps the fault on for its duration, and then until the clients are current.
func (s scenario) endure(t *testing.T, d *deployment, l *load) {
	node := s.node(d)
	repair := s.fault(t, d, node)
	defer repair()
	t.Logf("%s: the fault begins at %s, %s; the feeds are at %s", clock(time.Now()), node.Name, addressOf(node.Name), d.feed.Name)
	// This event has to wait for the whole failover, and no later event reveals that it is missing.
	must(t, l.quiet.write(t.Context()))
	wait.Sleep(t.Context(), s.duration)
	l.expectCurrent(t, "during the fault")
	t.Logf("%s: the fault ends", clock(time.Now()))
}
