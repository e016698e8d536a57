// A storm of Events at a real apiserver: the mirror of config maps must not suffer, and must be the one that stays.

package memory

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/fakeevents"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

const (
	stormEvents = 200_000
	// eventsPerRate gives 500 new Events a second at that size.
	eventsPerRate   = 400
	stormNamespaces = 100
	stormTime       = 20 * time.Second
	// stormContainerBytes holds both mirrors.
	stormContainerBytes = 2 << 30

	// The config maps take about as much memory as the Events do.
	ballastBytes, eventsPerBallast = 100_000, 64
	configMaps                     = "/api/v1/namespaces/default/configmaps"
	changeInterval                 = 100 * time.Millisecond
	// mostBehind bounds the changes that a direct watch has had and the watch through weir has not.
	mostBehind = 20

	// eventWatchers put the Events in greater demand than the config maps, which would otherwise decide what stays.
	eventWatchers = 20
	// passedReads are so many lists and so many watches at once, for which the fallback limiter would have no room.
	passedReads = 20
)

func stormEvent(n int) *corev1.Event {
	return fakeevents.New(fmt.Sprint("storm-", n%stormNamespaces), fmt.Sprint("job-", n/(5*stormNamespaces)), n)
}

func TestAStormOfEventsHarmsNoOtherMirror(t *testing.T) {
	count := modes.Count(t, "WEIR_EVENTS", stormEvents, stormEvents)
	c, err := cluster.Start(t.Context(), cluster.Options{
		SingleAPIServer: true, Unseeded: true, NoWeir: true, AuditRules: `{"level":"None"}`,
		// The network namespace has no default route.
		Flags: []string{"--advertise-address", "127.0.0.1"},
		// A passed watch of Events must need no place.
		Arguments: []string{"--fallback-watches", "1"},
	})
	must(t, err)
	defer c.Close()
	store, err := fakeevents.OpenStore(t.Context(), c)
	must(t, err)
	defer store.Close()
	s := &storm{cluster: c, store: store, admin: c.Upstream(cluster.AdminToken, "storm"), rate: max(1, count/eventsPerRate)}
	s.serial.Store(int64(count))
	must(t, store.Fill(t.Context(), count, stormEvent))
	for n := range count / eventsPerBallast {
		body := fmt.Appendf(nil, `{"metadata":{"name":"ballast-%d"},"data":{"a":%q}}`, n, strings.Repeat("x", ballastBytes))
		_, err := s.admin.Write(t.Context(), http.MethodPost, configMaps, body)
		must(t, err)
	}
	_, err = s.admin.Write(t.Context(), http.MethodPost, configMaps, []byte(`{"metadata":{"name":"changing"}}`))
	must(t, err)
	for name, topology := range map[string]cluster.Topology{"serve": {}, "shards": {Shards: 2, Replicas: 1, Proxies: 1}} {
		t.Run(name, func(t *testing.T) { s.run(t, topology) })
	}
}

type storm struct {
	cluster *cluster.Cluster
	store   *fakeevents.Store
	admin   *client.Client
	rate    int
	serial  atomic.Int64 // of the last Event or change

	fleet   *cluster.Fleet
	cgroups map[string]*cgroup
	weir    *client.Client
}

func (s *storm) run(t *testing.T, topology cluster.Topology) {
	s.cgroups = inContainers(t, &topology, stormContainerBytes)
	kubeconfig, err := s.cluster.WriteKubeconfig("storm", s.cluster.A.Direct(), cluster.WeirToken)
	must(t, err)
	s.fleet, err = s.cluster.Deploy(t.Context(), cluster.Deployment{
		Name: fmt.Sprint("storm-", topology.Shards), Topology: topology, Kubeconfig: kubeconfig, HasOneAddress: true,
	})
	must(t, err)
	defer s.fleet.Close()
	must(t, s.fleet.AwaitReady(t.Context()))
	s.weir = client.New(s.fleet.Proxies[0].Endpoint(), cluster.AdminToken, "storm")
	defer s.weir.Close()

	const changing = configMaps + "?fieldSelector=metadata.name%3Dchanging"
	mirrored := s.watchMirror(t, changing)
	direct := s.admin.MustWatch(t, changing+"&watch=1&resourceVersion=0")
	mirrored.Must(t, wait.Timeout)
	direct.Must(t, wait.Timeout)
	phase := func(name string, run func()) {
		changes := s.during(t, name, run)
		compareWatches(t, name, direct.Take(t, changes, wait.Timeout), mirrored.Take(t, changes, wait.Timeout))
	}
	phase("the Events load", func() {
		for n := range eventWatchers {
			s.watchMirror(t, fakeevents.OfPod(fmt.Sprint("storm-", n), "job-0"))
		}
	})
	phase("the Events are mirrored", func() {
		wait.Sleep(t.Context(), stormTime)
		// A new Event reaches its watcher, so the mirror keeps up.
		last := s.watchMirror(t, fakeevents.OfPod("storm-0", fmt.Sprint("last-", topology.Shards)))
		must(t, s.store.Put(t.Context(), fakeevents.New("storm-0", fmt.Sprint("last-", topology.Shards), 0)))
		last.Must(t, wait.Timeout)
	})
	phase("memory runs out", func() { s.runOutOfMemory(t) })
	if header := s.weir.Get(t, changing+"&resourceVersion=0").Header; !client.FromMirror(header) {
		t.Errorf("config maps are answered by %q", header.Get(client.AnsweredByHeader))
	}
}

// watchMirror watches again until a mirror has started and serves the watch.
func (s *storm) watchMirror(t *testing.T, path string) *client.Stream {
	for deadline := time.Now().Add(timeout); ; wait.Sleep(t.Context(), time.Second) {
		stream := s.weir.MustWatch(t, path+"&watch=1&resourceVersion=0")
		if client.FromMirror(stream.Header) {
			return stream
		}
		stream.Close()
		if time.Now().After(deadline) {
			t.Fatalf("%s is answered by %q\n%s", path, stream.Header.Get(client.AnsweredByHeader), s.fleet.Proxies[0].Process().Tail())
		}
	}
}

// during writes Events and changes a config map while run runs, and returns the number of those changes.
func (s *storm) during(t *testing.T, phase string, run func()) (changes int) {
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var writers errgroup.Group
	var written int
	began := time.Now()
	writers.Go(func() error {
		for ; ctx.Err() == nil; written++ {
			if err := s.store.Put(t.Context(), stormEvent(int(s.serial.Add(1)))); err != nil {
				return err
			}
			wait.Sleep(ctx, time.Until(began.Add(time.Duration(written+1)*time.Second/time.Duration(s.rate))))
		}
		return nil
	})
	writers.Go(func() error {
		for ; changes == 0 || ctx.Err() == nil; changes++ {
			patch := fmt.Appendf(nil, `{"data":{"a":"%d"}}`, s.serial.Add(1))
			if _, err := s.admin.Write(t.Context(), http.MethodPatch, configMaps+"/changing", patch); err != nil {
				return err
			}
			wait.Sleep(ctx, changeInterval)
		}
		return nil
	})
	run()
	stop()
	must(t, writers.Wait())
	t.Logf("%s: %.0f s, %.0f new Events a second", phase, time.Since(began).Seconds(), float64(written)/time.Since(began).Seconds())
	return changes
}

// compareWatches fails unless the watch through weir has had the same changes, and has never fallen far behind.
func compareWatches(t *testing.T, phase string, direct, mirrored []client.Event) {
	var behind int
	var delays []time.Duration
	for n, got := range mirrored {
		if string(got.Line) != string(direct[n].Line) {
			t.Fatalf("%s: the watch of config maps got %s, want %s", phase, got.Line, direct[n].Line)
		}
		arrived, _ := slices.BinarySearchFunc(direct, got.At, func(e client.Event, at time.Time) int { return e.At.Compare(at) })
		behind = max(behind, arrived-n)
		delays = append(delays, got.At.Sub(direct[n].At))
	}
	slices.Sort(delays)
	t.Logf("%s: weir delays %d changes of a config map by %s at the median, and by at most %s", phase, len(delays), delays[len(delays)/2], slices.Max(delays))
	if behind > mostBehind {
		t.Errorf("%s: the watch of config maps was %d changes behind a direct one", phase, behind)
	}
}

// runOutOfMemory shrinks the containers until either mirror fits alone, but not both.
func (s *storm) runOutOfMemory(t *testing.T) {
	stores := s.fleet.Nodes
	if len(stores) == 0 {
		stores = s.fleet.Proxies
	}
	for _, member := range stores {
		metrics, err := member.Metrics(t.Context())
		must(t, err)
		ofEvents, ofConfigMaps := mirrorBytes(metrics, "events"), mirrorBytes(metrics, "configmaps")
		limit := max(ofEvents, ofConfigMaps) + min(ofEvents, ofConfigMaps)/2
		t.Logf("%s: %.0f MiB of Events and %.0f of config maps get a limit of %.0f", member.Name, ofEvents/(1<<20), ofConfigMaps/(1<<20), limit/(1<<20))
		must(t, s.cgroups[member.Name].setLimit(int64(limit*stormContainerBytes/metrics.Sum("weir_memory_limit_bytes"))))
	}
	wait.Eventually(t, "the mirror of Events is given up", wait.Timeout, func() error {
		if client.FromMirror(s.weir.Get(t, fakeevents.OfPod("storm-0", "job-0")+"&resourceVersion=0").Header) {
			return errors.New("it still serves")
		}
		return nil
	})
	var reads errgroup.Group
	for n := range passedReads {
		path := fakeevents.OfPod(fmt.Sprint("storm-", n), "job-0")
		reads.Go(func() error {
			_, err := s.weir.Write(t.Context(), http.MethodGet, path, nil)
			return err
		})
		reads.Go(func() error {
			_, err := s.weir.Watch(t.Context(), path+"&watch=1")
			return err
		})
	}
	must(t, reads.Wait())
}

func mirrorBytes(metrics cluster.Metrics, resource string) (bytes float64) {
	for series, value := range metrics {
		if strings.HasPrefix(series, "weir_mirror_bytes{") && strings.Contains(series, `resource="`+resource+`"`) {
			bytes += value
		}
	}
	return bytes
}
