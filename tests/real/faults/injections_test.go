// Process and link faults.

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// injection is one type of fault. inject applies it, waits for evidence of its effect, and reverts it. It
// returns a description for the log.
type injection struct {
	name   string
	weight int // relative frequency
	inject func(*incident) (string, error)
}

// incident is the state of one fault injection.
type incident struct {
	ctx    context.Context
	load   *load
	random *rand.Rand
	before scrape
}

// errMissed means that an injected fault had no observable effect.
var errMissed = errors.New("missed")

const (
	// freezeDuration is the shortest duration of process freezes and link stalls.
	freezeDuration = 3 * time.Second
	// shortDelay is the latency added to a delayed link, and longDelay is the duration of the delay.
	shortDelay = 200 * time.Millisecond
	longDelay  = 1500 * time.Millisecond
	// sampleDuration is the sampling period for finding busy links.
	sampleDuration = 500 * time.Millisecond
)

var injections = []injection{
	{"node killed", 4, func(i *incident) (string, error) { return i.kill(i.node(), failovers, sessionsLost) }},
	{"feed killed", 4, func(i *incident) (string, error) { return i.kill(i.feed(), feedLost, sessionsLost) }},
	{"proxy killed", 3, (*incident).killProxy},
	{"node frozen", 4, func(i *incident) (string, error) { return i.freeze(i.node(), failovers, sessionsLost) }},
	{"feed frozen", 3, func(i *incident) (string, error) { return i.freeze(i.feed(), feedLost, failovers, sessionsLost) }},
	{"proxy frozen", 2, (*incident).freezeProxy},
	{"session cut", 4, func(i *incident) (string, error) { return i.cut(i.session(), sessionsLost) }},
	{"subscription cut", 3, func(i *incident) (string, error) { return i.cut(i.subscription(), feedLost) }},
	{"session late", 3, func(i *incident) (string, error) { return i.delay(i.session()) }},
	{"subscription late", 2, func(i *incident) (string, error) { return i.delay(i.subscription()) }},
	{"node not heard", 3, func(i *incident) (string, error) {
		return i.stall(i.session(), cluster.ToClient, failovers, sessionsLost)
	}},
	{"proxy not heard", 2, func(i *incident) (string, error) { return i.stall(i.session(), cluster.ToServer) }},
	{"feed not heard", 2, func(i *incident) (string, error) { return i.stall(i.subscription(), cluster.ToClient, feedLost) }},
	{"upstream late", 3, (*incident).delayUpstream},
	{"upstream cut", 4, (*incident).cutUpstream},
	{"upstream restarted", 1, (*incident).restartUpstream},
	{"compaction", 3, (*incident).compact},
}

// node returns a random node.
func (i *incident) node() *cluster.Member { return fleet.Nodes[i.random.IntN(len(fleet.Nodes))] }

// proxy returns the index of a random proxy that has clients.
func (i *incident) proxy() int {
	number := i.random.IntN(len(fleet.Proxies))
	for range fleet.Proxies {
		if len(i.load.watchersAt(number)) > 0 {
			return number
		}
		number = (number + 1) % len(fleet.Proxies)
	}
	return number
}

// feed returns a node that is receiving data from an apiserver.
func (i *incident) feed() *cluster.Member {
	node, _ := i.feedAndUpstream()
	return node
}

// feedAndUpstream returns such a node and its apiserver.
func (i *incident) feedAndUpstream() (*cluster.Member, *cluster.Instance) {
	var links []*cluster.Link
	nodes, instances := map[*cluster.Link]*cluster.Member{}, map[*cluster.Link]*cluster.Instance{}
	for _, node := range fleet.Nodes {
		for _, instance := range plane.Instances {
			link := instance.Relay.Link(node.Name)
			links, nodes[link], instances[link] = append(links, link), node, instance
		}
	}
	link := i.busy(links)
	return nodes[link], instances[link]
}

// session returns a busy link from a proxy to a node, and subscription one from a node to its feeding node.
func (i *incident) session() *cluster.Link { return i.link(fleet.Proxies) }

func (i *incident) subscription() *cluster.Link { return i.link(fleet.Nodes) }

func (i *incident) link(observers []*cluster.Member) *cluster.Link {
	var links []*cluster.Link
	for _, node := range fleet.Nodes {
		for _, observer := range observers {
			if observer != node {
				links = append(links, node.From(observer))
			}
		}
	}
	return i.busy(links)
}

// busy returns a random link with significant server-to-client traffic, or nil. Keepalive traffic is small
// compared with that of a session, subscription or watch.
func (i *incident) busy(links []*cluster.Link) *cluster.Link {
	moved := map[*cluster.Link]int{}
	for _, link := range links {
		moved[link] = -link.RelayedBytes(cluster.ToClient)
	}
	wait.Sleep(i.ctx, sampleDuration)
	maximum := 0
	for _, link := range links {
		moved[link] += link.RelayedBytes(cluster.ToClient)
		maximum = max(maximum, moved[link])
	}
	var busy []*cluster.Link
	for _, link := range links {
		if link.Open() > 0 && moved[link] > maximum/4 {
			busy = append(busy, link)
		}
	}
	if len(busy) == 0 {
		return nil
	}
	return busy[i.random.IntN(len(busy))]
}

// awaitEvidence waits for the evidence, and returns errMissed on timeout.
func (i *incident) awaitEvidence(evidence func(context.Context) error) error {
	if err := wait.Within(wait.Timeout, func() error { return evidence(i.ctx) }); err != nil {
		return fmt.Errorf("%w: %w", errMissed, err)
	}
	return nil
}

func (i *incident) kill(node *cluster.Member, counters ...string) (string, error) {
	if node == nil {
		return "", fmt.Errorf("%w: no such node", errMissed)
	}
	node.Kill()
	err := i.awaitEvidence(anyCounterIncreased(node, i.before, counters...))
	return node.Name, errors.Join(err, node.Restart())
}

func (i *incident) killProxy() (string, error) {
	number := i.proxy()
	clients := i.load.watchersAt(number)
	before := brokenStreams(clients)
	fleet.Proxies[number].Kill()
	err := i.awaitEvidence(func(context.Context) error {
		if brokenStreams(clients) == before {
			return errors.New("no stream broke")
		}
		return nil
	})
	return fleet.Proxies[number].Name, errors.Join(err, fleet.Proxies[number].Restart())
}

func (i *incident) freeze(node *cluster.Member, counters ...string) (string, error) {
	if node == nil {
		return "", fmt.Errorf("%w: no such node", errMissed)
	}
	if err := node.Pause(); err != nil {
		return node.Name, err
	}
	wait.Sleep(i.ctx, freezeDuration)
	err := i.awaitEvidence(anyCounterIncreased(node, i.before, counters...))
	return node.Name, errors.Join(err, node.Continue())
}

// freezeProxy freezes a proxy. The evidence is that its clients receive nothing.
func (i *incident) freezeProxy() (string, error) {
	number := i.proxy()
	proxy := fleet.Proxies[number]
	if err := proxy.Pause(); err != nil {
		return proxy.Name, err
	}
	wait.Sleep(i.ctx, freezeDuration)
	err := error(nil)
	if minimum := i.load.minIdleTime(number); minimum < freezeDuration/2 {
		err = fmt.Errorf("%w: one of its clients received data %s ago", errMissed, minimum)
	}
	return proxy.Name, errors.Join(err, proxy.Continue())
}

func (i *incident) cut(link *cluster.Link, counters ...string) (string, error) {
	if link == nil {
		return "", fmt.Errorf("%w: no open link", errMissed)
	}
	if link.Cut() == 0 {
		return link.String(), fmt.Errorf("%w: nothing was open", errMissed)
	}
	return link.String(), i.awaitEvidence(anyCounterIncreased(nil, i.before, counters...))
}

func (i *incident) delay(link *cluster.Link) (string, error) {
	if link == nil {
		return "", fmt.Errorf("%w: no open link", errMissed)
	}
	defer link.Heal()
	before := link.AffectedBytes()
	link.Delay(shortDelay)
	wait.Sleep(i.ctx, longDelay)
	return link.String(), i.affected(link, before)
}

func (i *incident) affected(link *cluster.Link, before int) error {
	return i.awaitEvidence(func(context.Context) error {
		if link.AffectedBytes() == before {
			return errors.New("no bytes in that direction")
		}
		return nil
	})
}

// stall stalls one direction of a link. The evidence is a counter increase or, without counters, stalled
// bytes.
func (i *incident) stall(link *cluster.Link, direction cluster.Direction, counters ...string) (string, error) {
	if link == nil {
		return "", fmt.Errorf("%w: no open link", errMissed)
	}
	defer link.Heal()
	before := link.AffectedBytes()
	link.Stall(direction, true)
	wait.Sleep(i.ctx, freezeDuration)
	if len(counters) == 0 {
		return link.String(), i.affected(link, before)
	}
	return link.String(), i.awaitEvidence(anyCounterIncreased(nil, i.before, counters...))
}
