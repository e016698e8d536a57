// A mirror that fills most of a small container: the guards must not harm clients that read.

package memory

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/fakeupstream"
	"weir.dev/tests/real/internal/wait"
)

const (
	smallContainerBytes = 320 << 20
	// The objects take about 60 % of the default memory limit.
	largeObjects     = 12_000
	largeObjectBytes = 12_000

	listBytesPerSecond = 12 << 20
	// Each resuming watch has missed more than one read takes from each of four shards.
	missedEvents     = 120
	resumingWatchers = 500
	stalledWatchers  = 100
)

func TestGuardsHarmNoHealthyClient(t *testing.T) {
	t.Setenv("WEIR_LOCAL_REPLICAS", "none")
	for name, topology := range map[string]cluster.Topology{"serve": {}, "shards": {Shards: 4, Replicas: 1, Proxies: 1}} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			topology.ProxyArguments = []string{cluster.AccessLogFlag}
			cgroups := inContainers(t, &topology, smallContainerBytes)
			large := fakeupstream.NewResource("larges", "Large", largeObjects, encoder(strings.Repeat("x", largeObjectBytes)))
			must(t, fakeupstream.WithWeir(ctx, fakeupstream.Handler(large), topology, []string{large.Name}, func(fleet *cluster.Fleet) error {
				s := &smallContainers{ctx, t, fleet, cgroups, large}
				s.measure("a long list above the ceiling", s.listAboveTheCeiling)
				s.measure("watches that resume together", s.resumeTogether)
				s.measure("a relist", s.relist)
				s.measure("a resize in place", s.resize)
				return nil
			}))
		})
	}
}

type smallContainers struct {
	ctx     context.Context
	t       *testing.T
	fleet   *cluster.Fleet
	cgroups map[string]*cgroup
	large   *fakeupstream.Resource
}

// measure runs a phase, and compares each process's peak in that time with the container.
func (s *smallContainers) measure(phase string, run func() error) {
	running, stop := context.WithCancel(s.ctx)
	var runner errgroup.Group
	runner.Go(func() error {
		defer stop()
		return run()
	})
	peaks, err := meterPeaks(running, s.fleet.Members(), s.cgroups)
	if err := errors.Join(err, runner.Wait()); err != nil {
		s.t.Errorf("%s: %v\n%s", phase, err, s.fleet.Proxies[0].Process().Tail())
	}
	for n, peak := range peaks {
		s.t.Logf("%s: %s: peak %v", phase, s.fleet.Members()[n].Name, peak)
		if peak.total() > smallContainerBytes {
			s.t.Errorf("%s: %s has exceeded its container of %d MiB", phase, s.fleet.Members()[n].Name, smallContainerBytes>>20)
		}
	}
}

// get returns the body of a response from the mirror.
func (s *smallContainers) get(ctx context.Context, token, query string) (io.ReadCloser, error) {
	w := watcher{s.large, token, "mirror"}
	return w.request(ctx, s.fleet.Proxies[0].Endpoint(), query, http1, stayingAddress)
}

// awaitMetric waits until a metric has at least this value at every process.
func (s *smallContainers) awaitMetric(name string, least float64) error {
	return wait.Within(time.Minute, func() error {
		for _, member := range s.fleet.Members() {
			metrics, err := member.Metrics(s.ctx)
			if err != nil || metrics.Sum(name) < least {
				return errors.Join(err, fmt.Errorf("%s is below %v at %s", name, least, member.Name))
			}
		}
		return nil
	})
}

// listAboveTheCeiling reads a list for over 10 s while the resource changes. The reported sockets stand for many connections.
func (s *smallContainers) listAboveTheCeiling() error {
	for _, c := range s.cgroups {
		c.otherSockets.Store(smallContainerBytes)
		defer c.otherSockets.Store(0)
	}
	writing, stop := context.WithCancel(s.ctx)
	defer stop()
	go s.large.Update(writing, 1_000, 5)
	body, err := s.get(s.ctx, cluster.AdminToken, "resourceVersion=0")
	if err != nil {
		return err
	}
	defer body.Close()
	var total int64
	for err == nil {
		var read int64
		read, err = io.CopyN(io.Discard, body, listBytesPerSecond/100)
		total += read
		wait.Sleep(s.ctx, time.Second/100)
	}
	if err != io.EOF || total < largeObjects*largeObjectBytes {
		return fmt.Errorf("the list has ended after %d MiB: %w", total>>20, err)
	}
	return s.awaitMetric("weir_memory_ceiling_exceeded_total", 1)
}

// resumeTogether resumes many watches from one old revision, behind others whose clients never read.
func (s *smallContainers) resumeTogether() error {
	ctx, disconnect := context.WithCancel(s.ctx)
	defer disconnect()
	from := s.large.Revision()
	for range missedEvents {
		s.large.Write()
	}
	if err := s.awaitRevision(); err != nil {
		return err
	}
	last := fmt.Appendf(nil, `"resourceVersion":"%d"`, s.large.Revision())
	var watchers errgroup.Group
	for n := range stalledWatchers + resumingWatchers {
		watchers.Go(func() error {
			body, err := s.get(ctx, fmt.Sprint("client-", n%10), fmt.Sprint("watch=true&resourceVersion=", from))
			if err != nil || n < stalledWatchers {
				return err
			}
			defer body.Close()
			for events := bufio.NewScanner(body); events.Scan(); {
				if bytes.Contains(events.Bytes(), last) {
					return nil
				}
			}
			return errors.New("a watch has ended before its last event")
		})
	}
	return watchers.Wait()
}

// awaitRevision waits until the mirror serves the newest revision.
func (s *smallContainers) awaitRevision() error {
	return wait.Within(time.Minute, func() error {
		body, err := s.get(s.ctx, cluster.AdminToken, fmt.Sprint("labelSelector=none&resourceVersion=", s.large.Revision()))
		if err != nil {
			return err
		}
		return body.Close()
	})
}

func (s *smallContainers) relist() error {
	s.large.Restart()
	errs := []error{s.awaitRevision()}
	for _, member := range s.fleet.Members() {
		metrics, err := member.Metrics(s.ctx)
		if err != nil || metrics.Sum("weir_memory_mirrors_abandoned_total") > 0 {
			errs = append(errs, err, fmt.Errorf("%s may have abandoned the mirror", member.Name))
		}
	}
	return errors.Join(errs...)
}

func (s *smallContainers) resize() error {
	for _, c := range s.cgroups {
		if err := c.setLimit(2 * smallContainerBytes); err != nil {
			return err
		}
	}
	return errors.Join(s.awaitMetric("weir_memory_limit_bytes", smallContainerBytes), s.awaitMetric("weir_memory_ceiling_bytes", smallContainerBytes))
}
