// Comparisons of watches during writes.

package corpus

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/compare"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

const (
	// The number of write rounds, the watches opened in each, and its duration.
	rounds, longRounds = 2, 20
	streamsPerRound    = 60
	writeDuration      = 3 * time.Second
	// idleDuration is how long a stream is watched for a further event.
	idleDuration = 700 * time.Millisecond
)

// TestWatchesDuringWrites compares watches event by event during writes, resuming from revisions inside and
// below the windows. A watch with initial events starts at a revision of the server's choice, so for those it
// compares the client's final state.
func TestWatchesDuringWrites(t *testing.T) {
	s := &streamTest{pair: newComparer(t), random: rand.New(rand.NewPCG(modes.Seed(), 1))}
	s.createNamespace(t)
	count := rounds
	if modes.IsLong() {
		count = longRounds
	}
	for range count {
		s.round(t)
	}
	t.Logf("%d watches compared, %d events", s.compared, s.events)
}

// streamTest is the state of one test run.
type streamTest struct {
	pair   *comparer
	random *rand.Rand

	mu             sync.Mutex
	resumePoints   []uint64 // revisions written in this round and the previous one
	previousPoints int      // number of points from the previous round

	compared, events int
}

const streamNamespace = "meadow"

// writtenCollections lists the collections to write to, with JSON templates for their objects.
var writtenCollections = []struct{ path, name, object, change string }{
	{"/api/v1/namespaces/" + streamNamespace + "/configmaps", "c", `{"apiVersion":"v1","kind":"ConfigMap"`, `"data":{"at":"<%d>"}`},
	{"/apis/metering.weir.test/v1/namespaces/" + streamNamespace + "/gauges", "g", `{"apiVersion":"metering.weir.test/v1","kind":"Gauge"`, `"spec":{"level":%d}`},
	{"/apis/metering.weir.test/v1/namespaces/harbor/gauges", "h", `{"apiVersion":"metering.weir.test/v1","kind":"Gauge"`, `"spec":{"level":%d}`},
	{"/api/v1/nodes", "n", `{"apiVersion":"v1","kind":"Node"`, `"spec":{"podCIDR":"10.%d.0.0/24"}`},
	{"/api/v1/namespaces/" + streamNamespace + "/services", "s", `{"apiVersion":"v1","kind":"Service"`, `"spec":{"ports":[{"port":%d}]}`},
}

// watchedCollections lists the collections to watch, with their field selectors.
var watchedCollections = []struct {
	path   string
	fields []string
}{
	{"/api/v1/configmaps", []string{"metadata.namespace=" + streamNamespace, "metadata.name!=c-1"}},
	{"/api/v1/namespaces/" + streamNamespace + "/configmaps", []string{"metadata.name=c-2", "metadata.name!=c-2"}},
	{"/apis/metering.weir.test/v1/gauges", []string{"spec.level=3", "spec.level!=3", "metadata.namespace=harbor"}},
	{"/apis/metering.weir.test/v1/namespaces/" + streamNamespace + "/gauges", []string{"spec.level=3", "metadata.name=g-1"}},
	{"/apis/metering.weir.test/v1beta1/namespaces/" + streamNamespace + "/gauges", []string{"metadata.name=g-1"}},
	{"/api/v1/nodes", []string{"metadata.name=n-1", "spec.unschedulable=false"}},
	{"/api/v1/namespaces/" + streamNamespace + "/services", []string{"metadata.name=s-1"}},
	{"/api/v1/watch/namespaces/" + streamNamespace + "/configmaps", nil},
}

func (s *streamTest) createNamespace(t *testing.T) {
	t.Helper()
	admin := plane.Upstream(cluster.AdminToken, defaultUserAgent)
	defer admin.Close()
	object := fmt.Sprintf(`{"apiVersion":"v1","kind":"Namespace","metadata":{"name":%q}}`, streamNamespace)
	if _, err := admin.Write(t.Context(), http.MethodPost, "/api/v1/namespaces", []byte(object)); err != nil {
		t.Fatal(err)
	}
	now, err := revision(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	s.resumePoints = []uint64{now}
}

// round opens watches on both servers during a period of writes, and compares them once they are idle.
func (s *streamTest) round(t *testing.T) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	write, done := context.WithTimeout(ctx, writeDuration)
	defer done()
	var writers errgroup.Group
	for i := range writtenCollections {
		seed := s.random.Uint64()
		writers.Go(func() error { return s.write(write, ctx, i, rand.New(rand.NewPCG(seed, 2))) })
	}
	var opened []*watchPair
	for range streamsPerRound {
		one, err := s.open(ctx)
		if err != nil {
			t.Fatal(err)
		}
		opened = append(opened, one)
		wait.Sleep(ctx, writeDuration/streamsPerRound)
	}
	if err := writers.Wait(); err != nil {
		t.Fatal(err)
	}
	var all errgroup.Group
	for _, one := range opened {
		all.Go(func() error { return one.awaitMatch(idleDuration, wait.Timeout, one.check) })
	}
	if err := all.Wait(); err != nil {
		t.Error(err)
	}
	for _, one := range opened {
		s.events += one.events
	}
	s.compared += len(opened)
	s.resumePoints = s.resumePoints[s.previousPoints:]
	s.previousPoints = len(s.resumePoints)
}

// write changes one collection until the until context is done. Requests use ctx, so none is cancelled in
// flight.
func (s *streamTest) write(until, ctx context.Context, which int, random *rand.Rand) error {
	admin := plane.Upstream(cluster.AdminToken, defaultUserAgent)
	defer admin.Close()
	w := writtenCollections[which]
	const names = 4
	for n := 0; until.Err() == nil; n++ {
		name := fmt.Sprintf("%s-%d", w.name, random.IntN(names))
		level := random.IntN(6)
		change := fmt.Sprintf(`"metadata":{"name":%q,"labels":{"tier":%q}},`+w.change, name, []string{"front", "back"}[random.IntN(2)], level+1)
		response, err := admin.Send(ctx, client.Request{
			Method: http.MethodPatch, Path: w.path + "/" + name, Body: []byte("{" + change + "}"),
			Header: http.Header{"Content-Type": {"application/merge-patch+json"}},
		})
		switch {
		case err != nil:
			return err
		case response.Status == http.StatusNotFound:
			response, err = admin.Send(ctx, client.Request{Method: http.MethodPost, Path: w.path, Body: []byte(w.object + "," + change + "}")})
		case random.IntN(5) == 0:
			response, err = admin.Send(ctx, client.Request{Method: http.MethodDelete, Path: w.path + "/" + name})
		}
		if err != nil {
			return err
		}
		s.recordResumePoint(response)
	}
	return nil
}

// recordResumePoint records a write's revision as a resume point.
func (s *streamTest) recordResumePoint(response client.Response) {
	object, err := client.ParseObject(response.Body)
	if err != nil || response.Status >= 300 {
		return
	}
	var at uint64
	if _, err := fmt.Sscan(object.Metadata.ResourceVersion, &at); err != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.resumePoints = append(s.resumePoints, at)
}

// watchPair is the same watch on both servers.
type watchPair struct {
	readerPair
	row              row
	hasInitialEvents bool // starts with initial events
	events           int  // from upstream, as of the last check
}

func (s *streamTest) open(ctx context.Context) (*watchPair, error) {
	path, hasInitialEvents := s.path()
	one := &watchPair{hasInitialEvents: hasInitialEvents}
	one.row = row{id: "stream", method: http.MethodGet, path: path, auth: "admin", header: http.Header{"Accept": nil}}
	if s.random.IntN(4) == 0 && !hasInitialEvents {
		one.row.header["Accept"] = []string{[]string{
			"application/vnd.kubernetes.protobuf, application/json", "application/json;as=Table;g=meta.k8s.io;v=v1",
			"application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1", "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1",
		}[s.random.IntN(4)]}
	}
	var err error
	if one.want, err = s.read(ctx, plane.A.Direct(), one.row); err != nil {
		return nil, err
	}
	one.got, err = s.read(ctx, plane.Weir.Endpoint(0), one.row)
	return one, err
}

func (s *streamTest) read(ctx context.Context, endpoint client.Endpoint, r row) (*compare.Reader, error) {
	c, err := s.pair.client(endpoint, r.auth)
	if err != nil {
		return nil, err
	}
	return compare.Open(ctx, c, compare.Request{Method: r.method, Path: r.path, Header: r.header})
}

// path returns a random watch path, and whether the watch starts with initial events.
func (s *streamTest) path() (path string, hasInitialEvents bool) {
	pick := func(values ...string) string { return values[s.random.IntN(len(values))] }
	watched := watchedCollections[s.random.IntN(len(watchedCollections))]
	query := []string{"watch=1"}
	s.mu.Lock()
	point := fmt.Sprint(s.resumePoints[s.random.IntN(len(s.resumePoints))])
	s.mu.Unlock()
	switch s.random.IntN(10) {
	case 0:
		query = append(query, "resourceVersion="+pick("1", fmt.Sprint(expiredRV)))
	case 1, 2:
		hasInitialEvents = true
		query = append(query, pick("resourceVersion=0", "allowWatchBookmarks=true", "resourceVersion=0&allowWatchBookmarks=true"))
	case 3:
		if hasInitialEvents = !strings.Contains(watched.path, "/watch/"); hasInitialEvents {
			query = append(query, "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true&resourceVersion="+pick("", "0", point))
		} else {
			query = append(query, "resourceVersion="+point)
		}
	default:
		query = append(query, "resourceVersion="+point, pick("allowWatchBookmarks=true", "pretty=1", "timeoutSeconds=60"))
	}
	if s.random.IntN(2) == 0 {
		query = append(query, "labelSelector="+url.QueryEscape(pick("tier=front", "tier!=front", "tier in (back)", "!tier")))
	}
	if s.random.IntN(3) == 0 && len(watched.fields) > 0 {
		query = append(query, "fieldSelector="+url.QueryEscape(pick(watched.fields...)))
	}
	return watched.path + "?" + strings.Join(query, "&"), hasInitialEvents
}
