// The requests that the apiserver gets during a fault.

package network

import (
	"fmt"
	"net/url"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
)

// upstreamCost counts the work of one mirror's feeds.
type upstreamCost struct {
	feeds int
	// watches includes backfills, but not the catch-ups of proofs.
	watches int
	// comparisons are the metadata lists after a break in contact, and lists are those of whole objects.
	comparisons, lists int
}

// maxCost bounds the cost of new feeds. Besides them, the old feed may reconnect, and each node may need a backfill.
func maxCost(feeds int) upstreamCost {
	return upstreamCost{feeds: feeds, watches: feeds + 1 + shards*replicas, comparisons: feeds + 1, lists: 0}
}

func (c upstreamCost) String() string {
	return fmt.Sprintf("%d feeds, %d watches, %d comparisons and %d lists", c.feeds, c.watches, c.comparisons, c.lists)
}

// requests returns the matching requests so far.
func requests(t *testing.T, filter audit.Filter) []audit.Entry {
	auditLog.Fence(t, fmt.Sprint("weir-suite/fence-", time.Now().UnixNano()))
	entries, err := auditLog.Requests(filter)
	must(t, err)
	return entries
}

// isForProof recognizes the watch of a probe or of a catch-up. Their number follows that of the consistent lists.
func isForProof(query url.Values) bool {
	return query.Has("fieldSelector") || query.Get("timeoutSeconds") == "3"
}

func costSoFar(t *testing.T, d *deployment, resource string) upstreamCost {
	cost := upstreamCost{feeds: d.startedFeeds(t, resource)}
	for _, e := range audit.From(requests(t, audit.Filter{Resource: resource}), audit.Feed) {
		uri, err := url.Parse(e.URI)
		must(t, err)
		switch {
		case e.IsComparison():
			cost.comparisons++
		case e.IsLoad():
			cost.lists++
		case e.Verb == "watch" && !isForProof(uri.Query()):
			cost.watches++
		}
	}
	return cost
}

// meterUpstream returns a function that checks and returns a mirror's cost from now on.
func meterUpstream(t *testing.T, d *deployment, resource string, limit upstreamCost) func() upstreamCost {
	before := costSoFar(t, d, resource)
	if before.feeds == 0 || before.lists == 0 {
		t.Fatalf("the first feed and list of %s are not recognized: counted %v", resource, before)
	}
	return func() upstreamCost {
		after := costSoFar(t, d, resource)
		cost := upstreamCost{
			feeds: after.feeds - before.feeds, watches: after.watches - before.watches,
			comparisons: after.comparisons - before.comparisons, lists: after.lists - before.lists,
		}
		if cost.feeds > limit.feeds || cost.watches > limit.watches || cost.comparisons > limit.comparisons || cost.lists > limit.lists {
			t.Errorf("the mirror of %s has cost %v, want at most %v", resource, cost, limit)
		}
		return cost
	}
}

// expectNonePassed confirms the header Weir-Answered-By with the audit log.
func expectNonePassed(t *testing.T, since time.Time) {
	if passed := requests(t, audit.Filter{AgentPrefix: mirroredAgent, Since: since}); len(passed) > 0 {
		t.Errorf("the apiserver got %d watches or lists with resourceVersion=0, first %v", len(passed), passed[0])
	}
}
