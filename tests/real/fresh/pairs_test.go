// Tests of create-delete pairs during stalled watches.

package fresh

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/record"
	"weir.dev/tests/real/internal/wait"
)

// createDeleteTest is a namespace in which objects are created and deleted while weir's upstream watches are stalled.
type createDeleteTest struct {
	deployment *deployment
	kind       resource
	ns         string
	upstream   *client.Client
	reader     *client.Client
	staller    *cluster.WatchStaller
	recorder   *record.Recorder
	streams    []*openWatch
	rounds     int
}

// openWatch is a watch through weir and its starting point.
type openWatch struct {
	name     string
	stream   *client.Stream
	observed record.ObservedWatch
}

// byComparison is the response source of a list that weir proved fresh by comparing its mirror with upstream.
const byComparison = "mirror; comparison"

// createAndDelete creates objects and deletes them again, which changes the history but not the state.
func (p *createDeleteTest) createAndDelete(t testing.TB) uint64 {
	t.Helper()
	const objects = 3
	p.rounds++
	var last uint64
	for i := range objects {
		name := fmt.Sprintf("pair-%d-%d", p.rounds, i)
		rv := mustWrite(t, http.MethodPost, p.kind.collectionPath(p.ns), p.kind.object(name, i))
		last = max(mustWrite(t, http.MethodDelete, p.kind.collectionPath(p.ns)+"/"+name, nil), rv+1)
	}
	return last
}

func (p *createDeleteTest) path(format string, args ...any) string {
	return p.kind.collectionPath(p.ns) + "?" + fmt.Sprintf(format, args...)
}

func (p *createDeleteTest) watch(t testing.TB, name string, w record.ObservedWatch, format string, args ...any) *openWatch {
	t.Helper()
	o := &openWatch{name, p.reader.MustWatch(t, p.path("watch=1&allowWatchBookmarks=true&"+format, args...)), w}
	p.streams = append(p.streams, o)
	return o
}

// readWhileStalled stalls weir's upstream watches and creates and deletes objects. It then opens a list,
// a watch from the list's revision, and a streaming list. It returns the list's response source.
func (p *createDeleteTest) readWhileStalled(t testing.TB) string {
	t.Helper()
	p.staller.Stall(true)
	defer p.staller.Stall(false)
	before := p.staller.StalledBytes()
	last := p.createAndDelete(t)
	response := p.reader.Get(t, p.path(""))
	list, err := client.ParseList(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	if list.RV() < last || len(list.Items) != 1 {
		t.Errorf("%s: a list at %d with %d objects, want one object at %d or later", p.kind.plural, list.RV(), len(list.Items), last)
	}
	p.watch(t, "watch from the list", record.ObservedWatch{After: list.RV()}, "resourceVersion=%d", list.RV())
	p.watch(t, "stream", record.ObservedWatch{Initial: true}, "sendInitialEvents=true&resourceVersionMatch=NotOlderThan")
	p.createAndDelete(t)
	wait.Eventually(t, "stalled watch bytes", wait.Timeout, func() error {
		if p.staller.StalledBytes() == before {
			return errors.New("none")
		}
		return nil
	})
	source := response.Header.Get(client.AnsweredByHeader)
	if source != byComparison && !strings.HasPrefix(source, "passed; ") {
		t.Errorf("%s: served by %q while all watches were stalled", p.kind.plural, source)
	}
	return source
}

// verify reads every watch up to revision last and checks it against the recorded history.
func (p *createDeleteTest) verify(t testing.TB, last uint64) {
	t.Helper()
	if err := p.recorder.Await(last, time.Minute); err != nil {
		t.Fatal(err)
	}
	for _, o := range p.streams {
		o.observed.UpTo = last
		for deadline := time.Now().Add(time.Minute); ; {
			event, err := o.stream.Next(time.Until(deadline))
			if err != nil {
				t.Errorf("%s: %v after %d events, before revision %d", o.name, err, len(o.observed.Events), last)
				break
			}
			o.observed.Events = append(o.observed.Events, event)
			if event.Meta().RV() >= last {
				break
			}
		}
		for _, fault := range record.CheckWatch(p.recorder.History, record.All, o.observed) {
			t.Errorf("%s of %s, %s: %s", o.name, p.kind.plural, p.deployment.name, fault)
		}
	}
}

// TestWR10_CreateDeletePairsSurviveStalledFeeds checks that watches deliver create-delete pairs, which a proof by
// comparison cannot detect.
func TestWR10_CreateDeletePairsSurviveStalledFeeds(t *testing.T) {
	skipInPlainMode(t)
	for _, k := range []resource{configMaps, gauges} {
		for _, f := range deployments {
			t.Run(f.name+" "+k.plural, func(t *testing.T) { checkCreateDeletePairs(t, f, k) })
		}
	}
}

func checkCreateDeletePairs(t *testing.T, f *deployment, k resource) {
	p := &createDeleteTest{deployment: f, kind: k, ns: createNamespace(t, "pairs"), upstream: upstreamClient(t), reader: weirClient(t, f.weir.Endpoint(0), "pairs")}
	first := mustWrite(t, http.MethodPost, k.collectionPath(p.ns), k.object("stays", 0))
	p.recorder = record.StartAt(t, p.upstream, k.collectionPath(p.ns), first)
	var err error
	p.staller, err = plane.A.NewWatchStaller(func(path string) bool { return strings.Contains(path, "/"+k.plural) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.staller.Close)
	mirrorEverywhere(t, k, first)
	feedFromA(t, k)
	p.watch(t, "watch from before", record.ObservedWatch{After: first}, "resourceVersion=%d", first)
	const rounds = 6
	source := map[string]int{}
	for range rounds {
		source[p.readWhileStalled(t)]++
		awaitFeedProgress(t, p)
	}
	last := mustWrite(t, http.MethodPost, k.collectionPath(p.ns), k.object("end", 0))
	p.verify(t, last)
	t.Logf("%d streams; lists by %v", len(p.streams), source)
	if source[byComparison] == 0 {
		t.Errorf("no list of %d was proved by comparison: %v", rounds, source)
	}
}

// awaitFeedProgress waits until the mirror has caught up, so that each round starts from the current revision.
func awaitFeedProgress(t testing.TB, p *createDeleteTest) {
	t.Helper()
	rv := mustWrite(t, http.MethodPatch, p.kind.collectionPath(p.ns)+"/stays", p.kind.object("stays", p.rounds))
	wait.Eventually(t, "the mirror", wait.Timeout, func() error {
		list, err := readList(context.Background(), p.reader, p.path("resourceVersion=0"))
		if err == nil && list.RV() < rv {
			err = fmt.Errorf("at %d", list.RV())
		}
		return err
	})
}
