// Tests of upstream faults and weir restarts.

package suite

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/record"
	"weir.dev/tests/real/internal/wait"
)

// trackedWatch is a watch through weir together with the recorded upstream history.
type trackedWatch struct {
	kind     resource
	ns       string
	recorder *record.Recorder
	stream   *client.Stream
	from     uint64
	client   *client.Client
}

// startTrackedWatches opens one watch per kind. The watches must survive the injected faults.
func startTrackedWatches(t testing.TB) []*trackedWatch {
	t.Helper()
	injectsUpstreamFaults(t)
	var all []*trackedWatch
	for _, k := range testResources {
		f := &trackedWatch{kind: k, ns: createNamespace(t), client: mirrorClient(t, cluster.AdminToken)}
		f.from = createFirstObject(t, k, f.ns)
		f.recorder = record.StartAt(t, upstreamClient(t, cluster.AdminToken), k.collectionPath(f.ns), f.from)
		f.stream = watchMirrored(t, f.client, fmt.Sprintf("%s?watch=1&allowWatchBookmarks=true&resourceVersion=%d", k.collectionPath(f.ns), f.from))
		all = append(all, f)
	}
	return all
}

// verify reads the open watch up to revision last, within the limit, and checks the events.
func (f *trackedWatch) verify(t testing.TB, last uint64, limit time.Duration) {
	t.Helper()
	if err := f.recorder.Await(last, limit); err != nil {
		t.Fatal(err)
	}
	var events []client.Event
	for deadline := time.Now().Add(limit); len(events) == 0 || events[len(events)-1].Meta().RV() < last; {
		event, err := f.stream.Next(time.Until(deadline))
		if err != nil {
			t.Errorf("%s: watch delivered %d events, then %v", f.kind.plural, len(events), err)
			break
		}
		events = append(events, event)
	}
	reportViolations(t, f.kind.plural, record.CheckWatch(f.recorder.History, record.All, record.ObservedWatch{After: f.from, UpTo: last, Events: events}))
	f.from = last
}

// touch writes n objects into each namespace and returns the last revisions.
func touch(t testing.TB, all []*trackedWatch, n int) []uint64 {
	t.Helper()
	upstream := upstreamClient(t, cluster.AdminToken)
	var last []uint64
	for _, f := range all {
		var rv uint64
		for range n {
			rv = write(t, upstream, http.MethodPost, f.kind.collectionPath(f.ns), f.kind.object(fmt.Sprintf("t-%d", nextID.Add(1)), ""))
		}
		last = append(last, rv)
	}
	return last
}

func verifyAll(t testing.TB, all []*trackedWatch, last []uint64, limit time.Duration) {
	t.Helper()
	for i, f := range all {
		f.verify(t, last[i], limit)
	}
}

// feedFromA forces every feed onto instance A, and then makes B reachable again.
func feedFromA(t testing.TB, all []*trackedWatch) {
	t.Helper()
	plane.B.Relay.Refuse(true)
	plane.B.Relay.Cut()
	verifyAll(t, all, touch(t, all, 1), time.Minute)
	plane.B.Relay.Refuse(false)
}

// TestRF03_APIServerRestartCausesNoRelist restarts the instance that all feeds read from. The other
// instance still has the watch history.
func TestRF03_APIServerRestartCausesNoRelist(t *testing.T) {
	all := startTrackedWatches(t)
	feedFromA(t, all)
	since := time.Now()
	if err := plane.A.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	verifyAll(t, all, touch(t, all, 20), time.Minute)
	for _, f := range all {
		for _, e := range auditedRequests(t, audit.Filter{Since: since, Resource: f.kind.plural}) {
			if e.IsLoad() {
				t.Errorf("weir relisted: %s", e)
			}
		}
	}
}

// TestCL04_UpstreamDisconnectsDoNotAffectClients repeatedly cuts all of weir's upstream connections during
// writes.
func TestCL04_UpstreamDisconnectsDoNotAffectClients(t *testing.T) {
	all := startTrackedWatches(t)
	weir := mirrorClient(t, cluster.AdminToken)
	// These cuts hit a working feed. The long mode's further ones hit a recovering feed, which on a starved machine can
	// make its mirror stale.
	const awaited = 6
	for round := range modes.Pick(awaited, 2*awaited) {
		for i, rv := range touch(t, all, 1) {
			if round < awaited {
				awaitMirror(t, weir, all[i].kind.collectionPath(all[i].ns), rv)
			}
		}
		touch(t, all, 4)
		plane.A.Relay.Cut()
		plane.B.Relay.Cut()
	}
	verifyAll(t, all, touch(t, all, 5), time.Minute)
}

// TestRF07_ChangesDuringAnOutageAreDelivered writes while weir can reach neither apiserver.
func TestRF07_ChangesDuringAnOutageAreDelivered(t *testing.T) {
	all := startTrackedWatches(t)
	upstream := upstreamClient(t, cluster.AdminToken)
	touch(t, all, 3)
	for _, instance := range plane.Instances[:2] {
		instance.Relay.Refuse(true)
		instance.Relay.Cut()
		defer instance.Relay.Refuse(false)
	}
	for _, f := range all {
		write(t, upstream, http.MethodPost, f.kind.collectionPath(f.ns), f.kind.object("gone", ""))
		write(t, upstream, http.MethodDelete, f.kind.collectionPath(f.ns)+"/gone", nil)
	}
	last := touch(t, all, 1)
	for _, instance := range plane.Instances[:2] {
		instance.Relay.Refuse(false)
	}
	verifyAll(t, all, last, time.Minute)
}

// TestCS07_RequestWaitsForFutureRevision delays weir's upstream traffic and requests a revision it has not
// seen yet.
func TestCS07_RequestWaitsForFutureRevision(t *testing.T) {
	injectsUpstreamFaults(t)
	const lag = 700 * time.Millisecond
	upstream := upstreamClient(t, cluster.AdminToken)
	for _, k := range testResources {
		ns := createNamespace(t)
		recorder := record.Start(t, upstream, k.collectionPath(ns))
		weir := weirClient(t, cluster.AdminToken)
		// Both reads are authorized beforehand. A review behind the delay would be slow, and upstream would do the waiting.
		getMirrored(t, weir, k.collectionPath(ns)+"?resourceVersion=0")
		watchMirrored(t, weir, k.collectionPath(ns)+"?watch=1&resourceVersion=0").Close()
		for _, instance := range plane.Instances[:2] {
			instance.Relay.Delay(lag)
			defer instance.Relay.Delay(0)
		}
		rv := write(t, upstream, http.MethodPost, k.collectionPath(ns), k.object("ahead", ""))
		list := parseList(t, weir.Get(t, fmt.Sprintf("%s?resourceVersion=%d&resourceVersionMatch=NotOlderThan", k.collectionPath(ns), rv)).Body)
		if list.RV() < rv || len(list.Items) != 1 {
			t.Errorf("%s: NotOlderThan %d returned %d items at %d", k.plural, rv, len(list.Items), list.RV())
		}
		after := write(t, upstream, http.MethodPatch, k.collectionPath(ns)+"/ahead", []byte(`{"metadata":{"labels":{"a":"1"}}}`))
		stream := weir.MustWatch(t, fmt.Sprintf("%s?watch=1&resourceVersion=%d", k.collectionPath(ns), after))
		last := write(t, upstream, http.MethodPatch, k.collectionPath(ns)+"/ahead", []byte(`{"metadata":{"labels":{"a":"2"}}}`))
		events := stream.Take(t, 1, waitTimeout)
		if err := recorder.Await(last, waitTimeout); err != nil {
			t.Fatal(err)
		}
		reportViolations(t, k.plural, record.CheckWatch(recorder.History, record.All, record.ObservedWatch{After: after, UpTo: last, Events: events}))
		for _, instance := range plane.Instances[:2] {
			instance.Relay.Delay(0)
		}
	}
}

// TestMirrorLoadsFromSlowAPIServers starts a weir while every round trip to upstream takes most of a second.
func TestMirrorLoadsFromSlowAPIServers(t *testing.T) {
	modes.SkipUnlessLong(t)
	injectsUpstreamFaults(t)
	for _, instance := range plane.Instances[:2] {
		instance.Relay.Delay(400 * time.Millisecond)
		defer instance.Relay.Delay(0)
	}
	weir, err := plane.StartWeir(t.Context(), "slow", []string{"services"})
	if err != nil {
		t.Fatal(err)
	}
	defer weir.Kill()
	reader := client.New(weir.Endpoint(0), cluster.AdminToken, uniqueUserAgent(t, "slow"))
	defer reader.Close()
	wait.Eventually(t, "the mirror serves", waitTimeout, func() error {
		if header := reader.Get(t, "/api/v1/services?resourceVersion=0").Header; !client.FromMirror(header) {
			return errors.New(header.Get(client.AnsweredByHeader))
		}
		return nil
	})
}

// TestCT04_FeedsFailOverFromHungAPIServer freezes the instance that all feeds read from, so connections stay open but
// idle. The bound allows for a client that pings after 30 s of silence and waits 15 s for the reply.
func TestCT04_FeedsFailOverFromHungAPIServer(t *testing.T) {
	modes.SkipUnlessLong(t)
	all := startTrackedWatches(t)
	feedFromA(t, all)
	if err := plane.A.Process().Stop(); err != nil {
		t.Fatal(err)
	}
	defer plane.A.Process().Continue()
	const bound = 60 * time.Second
	verifyAll(t, all, touch(t, all, 5), bound)
	if err := plane.A.Process().Continue(); err != nil {
		t.Fatal(err)
	}
	verifyAll(t, all, touch(t, all, 5), time.Minute)
}

// TestCT04_HungAPIServerCausesNoWrongResponse freezes the instance that all feeds read from. The mirror must
// keep serving resourceVersion=0, consistent lists from any source must include the latest writes, and
// watches must continue once the instance resumes.
func TestCT04_HungAPIServerCausesNoWrongResponse(t *testing.T) {
	all := startTrackedWatches(t)
	feedFromA(t, all)
	// A new user's authorization begins with these reads, so the first ones after the freeze need no review.
	user := cluster.ClientCertificate{Name: "reader-while-hung", Groups: []string{"system:masters"}}
	reader := clientsWithCertificate(t, user, "").weir
	for _, f := range all {
		awaitMirrorOf(t, plane.Weir.Plain, reader, f.kind.collectionPath(f.ns), f.from)
	}
	if err := plane.A.Process().Stop(); err != nil {
		t.Fatal(err)
	}
	defer plane.A.Process().Continue()
	for _, f := range all {
		path := f.kind.collectionPath(f.ns) + "?resourceVersion=0"
		assertMirror(t, path, reader.Get(t, path).Header)
	}
	const written = 3
	last := touch(t, all, written)
	var requested sync.WaitGroup
	// If the reader's authorization expires later on, its review can go to the frozen instance. The read is then passed
	// after the grace period, by which time the mirror may be stale.
	hasWaited := false
	for i, f := range all {
		weir, path := weirClient(t, cluster.AdminToken), f.kind.collectionPath(f.ns)
		requested.Go(func() {
			response, err := weir.Send(t.Context(), client.Request{Path: path})
			if err != nil || response.Status != http.StatusOK {
				t.Errorf("%s: %d %v", path, response.Status, err)
				return
			}
			fresh, err := client.ParseList(response.Body)
			if err != nil || fresh.RV() < last[i] || len(fresh.Items) < written {
				t.Errorf("%s: %d items at %d, the last was written at %d: %v", path, len(fresh.Items), fresh.RV(), last[i], err)
			}
		})
		for range 10 {
			header := reader.Get(t, path+"?resourceVersion=0").Header
			switch by := header.Get(client.AnsweredByHeader); {
			case by == "passed; no permit":
				hasWaited = true
			case by == "passed; freshness" && hasWaited:
			default:
				assertMirror(t, path, header)
			}
		}
	}
	if err := plane.A.Process().Continue(); err != nil {
		t.Fatal(err)
	}
	requested.Wait()
	verifyAll(t, all, last, waitTimeout)
}

// TestWR08_RF08_RevisionFromBeforeWeirsRestart kills a dedicated weir and resumes a watch on its replacement.
// The replacement must know, or wait for, any revision that the first one served.
func TestWR08_RF08_RevisionFromBeforeWeirsRestart(t *testing.T) {
	upstream := upstreamClient(t, cluster.AdminToken)
	ns := createNamespace(t)
	recorder := record.Start(t, upstream, configMaps.collectionPath(ns))
	before := startWeir(t, "before")
	rv := write(t, upstream, http.MethodPost, configMaps.collectionPath(ns), configMaps.object("seen", ""))
	one := client.New(before.Endpoint(0), cluster.AdminToken, uniqueUserAgent(t, "before"))
	cert := awaitMirror(t, one, configMaps.collectionPath(ns), rv).RV()
	before.Kill()
	var last uint64
	for i := range 3 {
		last = write(t, upstream, http.MethodPost, configMaps.collectionPath(ns), configMaps.object(fmt.Sprintf("missed-%d", i), ""))
	}
	if err := recorder.Await(last, waitTimeout); err != nil {
		t.Fatal(err)
	}
	after := client.New(startWeir(t, "after").Endpoint(0), cluster.AdminToken, uniqueUserAgent(t, "after"))
	stream := after.MustWatch(t, fmt.Sprintf("%s?watch=1&resourceVersion=%d", configMaps.collectionPath(ns), rv))
	assertAllOrExpired(t, recorder, stream, rv, last)
	list := parseList(t, after.Get(t, fmt.Sprintf("%s?resourceVersion=%d", configMaps.collectionPath(ns), cert)).Body)
	if list.RV() < cert {
		t.Errorf("restarted weir is at %d, its predecessor served %d", list.RV(), cert)
	}
}

// TestWR01_WatchFromBeforeWeirsFirstList watches from a revision that weir itself has never seen.
func TestWR01_WatchFromBeforeWeirsFirstList(t *testing.T) {
	upstream := upstreamClient(t, cluster.AdminToken)
	ns := createNamespace(t)
	recorder := record.Start(t, upstream, configMaps.collectionPath(ns))
	from, _ := recorder.Bounds()
	last := write(t, upstream, http.MethodPost, configMaps.collectionPath(ns), configMaps.object("early", ""))
	if err := recorder.Await(last, waitTimeout); err != nil {
		t.Fatal(err)
	}
	weir := client.New(startWeir(t, "late").Endpoint(0), cluster.AdminToken, uniqueUserAgent(t, "late"))
	stream := weir.MustWatch(t, fmt.Sprintf("%s?watch=1&resourceVersion=%d", configMaps.collectionPath(ns), from))
	assertAllOrExpired(t, recorder, stream, from, last)
}

// startWeir starts a weir that mirrors config maps and ends with the test.
func startWeir(t testing.TB, name string) *cluster.Weir {
	t.Helper()
	w, err := plane.StartWeir(t.Context(), fmt.Sprintf("%s-%d", name, nextID.Add(1)), []string{"configmaps"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Kill)
	return w
}

// assertAllOrExpired asserts that the watch delivers either all changes or a 410 that makes the client
// relist. A silent watch fails.
func assertAllOrExpired(t testing.TB, recorder *record.Recorder, stream *client.Stream, after, last uint64) {
	t.Helper()
	first := stream.Must(t, waitTimeout)
	if first.Type == "ERROR" {
		if status := first.Status(); status.Code != http.StatusGone || status.Reason != "Expired" {
			t.Errorf("the watch ended with %s", first.Line)
		}
		if _, err := stream.Next(waitTimeout); !errors.Is(err, io.EOF) {
			t.Errorf("got %v after the ERROR event, want EOF", err)
		}
		return
	}
	wanted := recorder.Events(record.All, after, last)
	events := append([]client.Event{first}, stream.Take(t, len(wanted)-1, waitTimeout)...)
	reportViolations(t, "watch", record.CheckWatch(recorder.History, record.All, record.ObservedWatch{After: after, UpTo: last, Events: events}))
}
