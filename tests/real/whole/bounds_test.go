// The bounds on the requests that reach the apiserver.
//
// They come from weir's goals for 100 nodes with 4,500 watches. Each has a part in proportion to the nodes or to their watches,
// and a fixed part for each of weir's processes.

package whole

import (
	"net/http"
	"regexp"
	"slices"
	"strings"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/kubemark"
)

const (
	// routineRate is the requests a second of a process whose nodes do nothing: /readyz every 3 s, and every 10 s on each
	// of about ten feeds' connections; the apiservers' addresses; and renewals. That is about 1.6. The goal for one process is 2.75.
	routineRate = 2
	// reloadRequests are those of a server's feeds after a restart of the apiserver. It reads about 15 resources, for mirrors and
	// for local authorization. A feed meets its 410 on up to six connections, with seven requests each, and then lists.
	reloadRequests = 15 * 45
	// reloadReviews are those that a server may send while its local authorization reloads: a burst of 50 for each of two
	// inputs, and 20 a second for the few seconds that a small cluster's reload takes.
	reloadReviews = 2*50 + 20*8
)

func isOfNode(e audit.Entry) bool { return slices.Contains(programs, kubemark.CallerOf(e)) }

func isNodeWatch(e audit.Entry) bool { return isOfNode(e) && e.Verb == "watch" }

func isNodeList(e audit.Entry) bool { return isOfNode(e) && e.Verb == "list" }

func isWeirs(e audit.Entry) bool { return kubemark.CallerOf(e) == kubemark.WeirItself }

func isReview(e audit.Entry) bool {
	return isWeirs(e) && strings.HasSuffix(e.ObjectRef.Resource, "reviews")
}

// isForwarderCheck includes /readyz, since the tests have no balancer.
func isForwarderCheck(e audit.Entry) bool {
	return kubemark.CallerOf(e) == kubemark.ForwarderCheck || kubemark.CallerOf(e) == kubemark.BalancerCheck
}

func (p *phase) atMost(what string, got, bound int) {
	p.Helper()
	if got > bound {
		p.Errorf("%s: %d, want at most %d", what, got, bound)
	} else {
		p.Logf("%s: %d of at most %d", what, got, bound)
	}
}

// routineRequests returns the fixed requests of all of weir's processes during a measurement.
func (p *phase) routineRequests(m *kubemark.Measurement) int {
	return int(routineRate * m.Elapsed.Seconds() * float64(p.Setup.Processes()))
}

// checkIdleLoad is for 40 s without a change.
func (p *phase) checkIdleLoad(m *kubemark.Measurement) {
	p.Helper()
	p.atMost("the forwarders' checks at the apiserver", m.Count(isForwarderCheck), 0)
	// Without local authorization, a kube-proxy's token and its four watches are reviewed once in 5 minutes: 0.7 times in 40 s.
	p.atMost("reviews", m.Count(isReview), p.Nodes)
	p.atMost("weir's own requests", m.Count(isWeirs), p.routineRequests(m)+p.Nodes)
}

// checkRecoveryLoad is for an outage of the apiserver and the minute after it. The goal is 2,500 requests. Heartbeats and new pods
// take 1,000 of them with or without weir, which leaves a third of a request for each watch.
func (p *phase) checkRecoveryLoad(m *kubemark.Measurement) {
	p.Helper()
	// Mirrors serve the watches, or answer 410 themselves. A tenth may be passed while a mirror reloads.
	p.atMost("the nodes' watches at the apiserver", m.Count(isNodeWatch), p.Watches/10)
	// Each kube-proxy's token is checked anew, and the new pods need a few reviews. Local authorization decides the rest.
	reviews := 2*p.Nodes + p.Setup.Servers*reloadReviews
	p.atMost("reviews", m.Count(isReview), reviews)
	// A shard node starts a second feed while the first one fails.
	reloads := p.Setup.Servers
	if p.Setup.Shards > 0 {
		reloads = 2
	}
	p.atMost("the nodes' watches and weir's own requests", m.Count(isNodeWatch)+m.Count(isWeirs),
		p.Watches/3+p.routineRequests(m)+reloads*reloadRequests+reviews)
	// Fewer than 32 clients are no fleet, so a watch takes its initial events from a direct read. That cost does not grow with
	// the cluster, and is left out above. No watch needs two, and each new pod has three watches.
	p.atMost("the nodes' lists at the apiserver", m.Count(isNodeList), p.Watches+3*p.canariesAfterOutage())
}

// checkNoMove fails if the apiserver itself has answered one of the programs, so that a forwarder has left weir.
func (p *phase) checkNoMove(m *kubemark.Measurement, staying ...kubemark.Caller) {
	p.Helper()
	moved := map[string]bool{}
	for _, r := range m.NodeRequests {
		if r.Source == kubemark.FromAPIServer && r.Code < http.StatusInternalServerError && slices.Contains(staying, r.Program) {
			moved[string(r.Program)+" on "+r.Node] = true
		}
	}
	p.atMost("forwarders that left weir", len(moved), 0)
}

var blame = regexp.MustCompile(`.*(does not accept weir|weir may not).*`)

// checkNoBlame fails if weir has taken the 403 of a starting apiserver for a fault of its certificate or permissions.
func (p *phase) checkNoBlame(m *kubemark.Measurement) {
	p.Helper()
	if lines := blame.FindAllString(m.WeirLog, -1); len(lines) > 0 {
		p.Errorf("weir blames its certificate or permissions %d times, first:\n%s", len(lines), lines[0])
	}
}
