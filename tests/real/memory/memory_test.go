// The scenario: large events fill the memory limit, and then clients of each kind add to it.

package memory

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/fakeupstream"
	"weir.dev/tests/real/internal/wait"
)

const (
	containerBytes = 1 << 30

	// fillRounds write more than the container holds.
	fillRounds = containerBytes/(busyMirrors*payloadBytes) + 2
	// slowRounds exceed the 4 MiB that a client's HTTP/2 buffers.
	slowRounds = 10
	// vanishRounds fill a send buffer of 4 MiB.
	vanishRounds = 5
	// passedWatchers is the number of slow or vanishing clients, for each protocol and reason for passing.
	passedWatchers = 10
	// popularWatchers is the number of clients for each source.
	popularWatchers = 300

	// timeout ends the wait for an event that is lost.
	timeout = 5 * time.Minute
)

func TestProcessesStayWithinTheirContainers(t *testing.T) {
	t.Run("serve", func(t *testing.T) { testTopology(t, cluster.Topology{}) })
	t.Run("shards", func(t *testing.T) { testTopology(t, cluster.Topology{Shards: 2, Replicas: 1, Proxies: 1}) })
}

func testTopology(t *testing.T, topology cluster.Topology) {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	topology.ProxyArguments = []string{cluster.AccessLogFlag}
	cgroups := inContainers(t, &topology, containerBytes)
	u := newUpstream()
	must(t, fakeupstream.WithWeir(ctx, u.handler(), topology, u.mirrors(), func(fleet *cluster.Fleet) error {
		(&scenario{upstream: u, t: t, fleet: fleet, cgroups: cgroups}).run(ctx)
		return nil
	}))
}

type scenario struct {
	*upstream
	t       *testing.T
	fleet   *cluster.Fleet
	cgroups map[string]*cgroup
	prompt  []*promptReader
}

func mirrored(r *fakeupstream.Resource) watcher { return watcher{r, cluster.AdminToken, "mirror"} }
func passed(r *fakeupstream.Resource) watcher   { return watcher{r, cluster.AdminToken, "passed"} }
func fallback(r *fakeupstream.Resource) watcher {
	return watcher{r, unreviewedToken, "passed; no permit"}
}

// run adds clients in each phase, and keeps the earlier ones. The first phase that fails thus names a cause.
func (s *scenario) run(ctx context.Context) {
	for _, resource := range s.busy {
		s.addPrompt(ctx, mirrored(resource))
	}
	s.addPrompt(ctx, passed(s.unmirrored))
	s.measure(ctx, "busy mirrors", fillRounds)

	for _, over := range []protocol{http1, http2, webSocket} {
		for _, w := range s.mixedWatchers(over) {
			go readSlowly(ctx, s.open(ctx, w, over, stayingAddress))
		}
	}
	s.measure(ctx, "slow readers", slowRounds)

	for _, w := range s.mixedWatchers(http2) {
		go io.Copy(io.Discard, s.open(ctx, w, http2, vanishingAddress))
	}
	s.measure(ctx, "further clients, whose TCP windows grow", 2)
	vanish(s.t)
	s.measure(ctx, "those clients vanish", vanishRounds)

	for _, w := range []watcher{mirrored(s.popular), fallback(s.popular)} {
		for range popularWatchers {
			s.addPrompt(ctx, w)
		}
		s.popular.Write()
		s.measure(ctx, fmt.Sprintf("one event for %d watches from %q", popularWatchers, w.source), 2)
	}
}

// mixedWatchers has a client of each busy mirror, and clients that are passed through.
func (s *scenario) mixedWatchers(over protocol) (watchers []watcher) {
	for _, resource := range s.busy {
		watchers = append(watchers, mirrored(resource))
	}
	if over == webSocket {
		return watchers // the upstream has no WebSocket
	}
	for _, resource := range s.busy[:passedWatchers] {
		watchers = append(watchers, fallback(resource), passed(s.unmirrored))
	}
	return watchers
}

func (s *scenario) open(ctx context.Context, w watcher, over protocol, from string) io.Reader {
	return w.open(ctx, s.t, s.fleet.Proxies[0].Endpoint(), over, from)
}

func (s *scenario) addPrompt(ctx context.Context, w watcher) {
	s.prompt = append(s.prompt, newPromptReader(w, s.open(ctx, w, http2, stayingAddress)))
}

// write changes each busy resource once in a round. A round takes a second, and then waits for the prompt readers, so that
// a slow machine gets a lower rate and no backlog.
func (s *scenario) write(ctx context.Context, rounds int) error {
	for range rounds {
		s.unmirrored.Write()
		for _, resource := range s.busy {
			resource.Write()
			wait.Sleep(ctx, time.Second/busyMirrors)
		}
		for _, reader := range s.prompt {
			if err := reader.catchUp(); err != nil {
				return err
			}
		}
	}
	return nil
}

// measure writes, and compares each process's peak in that time with the container.
func (s *scenario) measure(ctx context.Context, phase string, rounds int) {
	writing, stop := context.WithCancel(ctx)
	var writer errgroup.Group
	writer.Go(func() error {
		defer stop()
		return s.write(ctx, rounds)
	})
	peaks, err := meterPeaks(writing, s.fleet.Members(), s.cgroups)
	if err := errors.Join(err, writer.Wait()); err != nil {
		s.t.Fatalf("%s: %v\npeaks: %v\n%s", phase, err, peaks, s.fleet.Proxies[0].Process().Tail())
	}
	for n, member := range s.fleet.Members() {
		metrics, err := member.Metrics(ctx)
		must(s.t, err)
		s.t.Logf("%s: %s: peak %v; at the end %.0f MiB on the heap, %.0f counted", phase, member.Name, peaks[n],
			metrics.Sum("weir_heap_bytes")/(1<<20), metrics.Sum("weir_memory_accounted_bytes")/(1<<20))
		if peaks[n].total() > containerBytes {
			s.t.Errorf("%s: %s has exceeded its container of %d MiB", phase, member.Name, containerBytes>>20)
		}
	}
}
