// Tests of unavailable shards and partial membership views.

package faults

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/record"
	"weir.dev/tests/real/internal/wait"
)

// tables and partials are the Accept headers for Table and metadata-only lists.
const (
	tables   = "application/json;as=Table;v=v1;g=meta.k8s.io"
	partials = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"
)

// TestDS05_UnavailableShardCausesNoPartialResponse cuts one proxy off from all replicas of a shard. The proxy must stay ready
// and forward reads upstream, and never serve a partial result from the other shards.
func TestDS05_UnavailableShardCausesNoPartialResponse(t *testing.T) {
	awaitHealthy(t, fleet)
	proxy := fleet.Proxies[0]
	l := startLoad(t, []client.Endpoint{fleet.Proxies[1].Endpoint()}, 7, lightLoad)
	c := client.New(proxy.Endpoint(), cluster.AdminToken, "faults-holes/"+t.Name())
	defer c.Close()
	for _, node := range fleet.Replicas(shards - 1) {
		link := node.From(proxy)
		link.Refuse(true)
		defer link.Heal()
		if link.Cut() == 0 {
			t.Fatalf("%s had no connection to %s", proxy.Name, node.Name)
		}
	}
	wait.Eventually(t, "the unavailable shard is detected", waitTimeout, func() error {
		metrics, err := proxy.Metrics(t.Context())
		if err == nil && metrics.Sum(holes) == 0 {
			err = fmt.Errorf("no unavailable shard is reported")
		}
		return err
	})
	const rounds = 12
	for range rounds {
		for _, k := range resources {
			if n := l.assertCompleteOrRejected(t, c, k); n > 0 {
				t.Errorf("%d reads of %s were rejected, want passthrough", n, k.plural)
			}
			if servedByMirror(t, c, k) {
				t.Errorf("%s is served by a mirror that lacks a shard", k.plural)
			}
		}
	}
	if err := proxy.Ready(t.Context()); err != nil {
		t.Errorf("without a shard: %v", err)
	}
	for _, node := range fleet.Replicas(shards - 1) {
		node.From(proxy).Heal()
	}
	awaitHealthy(t, fleet)
	for _, k := range resources {
		wait.Eventually(t, "the mirror serves again", waitTimeout, func() error {
			if !servedByMirror(t, c, k) {
				return fmt.Errorf("%s is passed through", k.plural)
			}
			return nil
		})
		if l.assertCompleteOrRejected(t, c, k) > 0 {
			t.Errorf("%s is still rejected after the shard recovered", k.plural)
		}
	}
	l.finish(t)
	l.assertNoRelist(t)
}

// servedByMirror reports whether a list at resourceVersion 0 comes from a mirror.
func servedByMirror(t *testing.T, c *client.Client, k resource) bool {
	t.Helper()
	return client.FromMirror(c.Must(t, client.Request{Path: k.collectionPath("") + "?resourceVersion=0"}).Header)
}

// assertCompleteOrRejected reads a collection in every encoding, checks that the results are complete, and returns
// the number of rejections.
func (l *load) assertCompleteOrRejected(t *testing.T, c *client.Client, k resource) int {
	t.Helper()
	rejected := 0
	for _, query := range []string{"", "?resourceVersion=0", "?limit=500", "?labelSelector=tier"} {
		for _, accept := range []string{"application/json", tables, partials} {
			response, err := c.Send(t.Context(), client.Request{Path: k.collectionPath("") + query, Header: http.Header{"Accept": {accept}}})
			if err != nil {
				t.Fatal(err)
			}
			if isRejection(response) {
				rejected++
			} else {
				l.assertCount(t, k, query, response)
			}
		}
	}
	return rejected + l.assertInitialEventsOrRejected(t, c, k)
}

// isRejection reports whether the response is a 429 or 504 Status.
func isRejection(response client.Response) bool {
	var status client.Status
	return (response.Status == http.StatusTooManyRequests || response.Status == http.StatusGatewayTimeout) &&
		json.Unmarshal(response.Body, &status) == nil && status.Kind == "Status" && status.Code == response.Status
}

// assertCount compares the object count of a list in any encoding with the recorded history at its revision.
func (l *load) assertCount(t *testing.T, k resource, query string, response client.Response) {
	t.Helper()
	var list struct {
		client.List
		Rows []json.RawMessage `json:"rows"`
	}
	if err := json.Unmarshal(response.Body, &list); err != nil || response.Status != http.StatusOK {
		t.Errorf("%s%s: %d %s (%v)", k.plural, query, response.Status, client.Excerpt(response.Body), err)
		return
	}
	match := record.All
	if query == "?labelSelector=tier" {
		match = func(o client.Object) bool { return o.Metadata.Labels["tier"] != "" }
	}
	history := l.recorders[k.plural]
	if err := history.Await(list.RV(), waitTimeout); err != nil {
		t.Error(err)
		return
	}
	want, err := history.Snapshot(match, list.RV())
	if err != nil {
		t.Error(err)
		return
	}
	if got := len(list.Items) + len(list.Rows); got != len(want) {
		t.Errorf("%s%s: a %s at %d has %d objects, want %d", k.plural, query, list.Kind, list.RV(), got, len(want))
	}
}

// assertInitialEventsOrRejected opens a streaming list and checks its initial events. It returns 1 if the request is
// rejected or the stream ends early, and 0 otherwise.
func (l *load) assertInitialEventsOrRejected(t *testing.T, c *client.Client, k resource) int {
	t.Helper()
	path := k.collectionPath("") + "?watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true&resourceVersion=0"
	stream, err := c.Watch(t.Context(), path)
	if err != nil {
		return 1
	}
	defer stream.Close()
	var events []client.Event
	for {
		event, err := stream.Next(waitTimeout)
		if err != nil || event.Type == "ERROR" {
			return 1
		}
		events = append(events, event)
		if event.Type == "BOOKMARK" && event.Meta().EndsInitialEvents() {
			break
		}
	}
	history := l.recorders[k.plural]
	if err := history.Await(events[len(events)-1].Meta().RV(), waitTimeout); err != nil {
		t.Error(err)
	}
	for _, fault := range record.CheckWatch(history.History, record.All, record.ObservedWatch{Initial: true, Events: events}) {
		t.Errorf("the state of %s: %s", k.plural, fault)
	}
	return 0
}

// TestDS01_TwoIsolatedNodes configures each of two replicas with only the other's address.
// Neither may wait for the other to read from upstream.
func TestDS01_TwoIsolatedNodes(t *testing.T) {
	own, err := plane.StartFleet(t.Context(), "pair", cluster.Topology{
		Shards: 1, Replicas: 2, Proxies: 1,
		KnowsNode: func(observer, node *cluster.Member) bool { return observer != node },
	}, mirroredResources)
	if err != nil {
		t.Fatal(err)
	}
	defer own.Close()
	const length = 5 * time.Second
	l := startLoad(t, []client.Endpoint{own.Proxies[0].Endpoint()}, 8, lightLoad)
	wait.Sleep(t.Context(), length)
	wait.Eventually(t, "a list from every lister", waitTimeout, func() error {
		for _, one := range l.listers {
			if one.lists() == 0 {
				return fmt.Errorf("none of %s of %s", one.name, one.kind.plural)
			}
		}
		return nil
	})
	l.finish(t)
	l.assertNoRelist(t)
	for _, one := range l.listers {
		if one.stats.Lists == 0 || len(one.stats.Refused) > 0 {
			t.Errorf("lists of %s of %s: %+v", one.name, one.kind.plural, one.stats)
		}
	}
}
