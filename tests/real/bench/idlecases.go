// The clients and the figures of each row of the idle cluster.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// startNoClient only checks at the end that a mirror still serves.
func (b *testbed) startNoClient(ctx context.Context, s *idleSide) error {
	s.check = func() error {
		c := newClient(s.endpoint, s.user)
		defer c.Close()
		header, err := get(ctx, c, "/api/v1/services?resourceVersion=0", nil)
		if err == nil && client.FromMirror(header) != (s.weir != nil) {
			err = fmt.Errorf("answered by %q", header.Get(client.AnsweredByHeader))
		}
		return err
	}
	return nil
}

func mirrorFigures(_, proxied *idleSide, window time.Duration) idleFigures {
	rate := proxied.perMinute(window) / float64(len(idleMirrors))
	return idleFigures{direct: "-", proxied: fmt.Sprintf("%.2f", rate), goal: "≤ 1", met: rate <= 1}
}

func (b *testbed) startLoneReads(ctx context.Context, s *idleSide) error {
	// The channel holds the reads of the whole run.
	s.reads = make(chan timeSpan, 1_000)
	go func() {
		c := newClient(s.endpoint, s.user)
		defer c.Close()
		for sleep(ctx, b.window(loneReadPeriod)) == nil && len(s.reads) < cap(s.reads) {
			start := time.Now()
			header, err := get(ctx, c, "/api/v1/services", nil)
			s.answers.record(start, header, err)
			s.reads <- timeSpan{start, time.Now().Add(loneReadTail)}
		}
	}()
	return nil
}

// requestsPerRead returns the mean number of requests during the lone reads that lie wholly within the window.
func (s *idleSide) requestsPerRead() (mean float64, reads int) {
	requests := 0
	for range len(s.reads) {
		span := <-s.reads
		if s.measured.contains(span.start) && s.measured.contains(span.end) {
			requests += s.count(func(e audit.Entry) bool { return span.contains(e.Received) })
			reads++
		}
	}
	return float64(requests) / float64(max(1, reads)), reads
}

func loneReadFigures(direct, proxied *idleSide, _ time.Duration) idleFigures {
	without, directReads := direct.requestsPerRead()
	with, proxiedReads := proxied.requestsPerRead()
	figures := idleFigures{
		direct: fmt.Sprintf("%.1f", without), proxied: fmt.Sprintf("%.1f", with), ratio: ratio(with, without), goal: "≤ 3", met: with <= 3,
	}
	if directReads == 0 || proxiedReads == 0 {
		figures.void = errors.New("no read within the window")
	}
	return figures
}

func (s *idleSide) holdWatches(ctx context.Context, c *client.Client) error {
	for n := range watchesPerCredential {
		if err := holdWatch(ctx, c, fmt.Sprint("&labelSelector=of%3D", n), s.answers); err != nil {
			return err
		}
	}
	return nil
}

func (b *testbed) startCertificateWatches(ctx context.Context, s *idleSide) error {
	certificate, err := b.Certificate(cluster.ClientCertificate{Name: s.user, Groups: []string{agentGroup}})
	if err != nil {
		return err
	}
	return s.holdWatches(ctx, client.NewWithCertificate(s.endpoint, certificate, "", "weir-bench/driver"))
}

func (b *testbed) startBoundWatches(ctx context.Context, s *idleSide) error {
	// The pod has no node, because kube-controller-manager deletes the pods of a node that does not exist.
	agents, err := b.createAgents(ctx, s.user, []string{""})
	if err != nil {
		return err
	}
	return s.holdWatches(ctx, newClient(s.endpoint, agents[0].token))
}

func (b *testbed) startStaticWatches(ctx context.Context, s *idleSide) error {
	return s.holdWatches(ctx, newClient(s.endpoint, s.user))
}

// watchFigures applies a limit a minute to the requests that the watches cause: all but weir's own reads.
func watchFigures(goal string, limit float64) func(direct, proxied *idleSide, window time.Duration) idleFigures {
	return func(direct, proxied *idleSide, window time.Duration) idleFigures {
		caused := float64(proxied.count(func(e audit.Entry) bool { return isReview(e) || e.User.Username != proxied.user+ownSuffix }))
		return idleFigures{
			direct:  fmt.Sprintf("%.1f", direct.perMinute(window)),
			proxied: fmt.Sprintf("%.1f", proxied.perMinute(window)),
			goal:    fmt.Sprintf("%s; the watches cause %.1f", goal, caused/window.Minutes()), met: caused <= math.Ceil(limit*window.Minutes()),
		}
	}
}

// minManagerWatches is well below the number of resources that the default controllers watch.
const minManagerWatches = 30

func (b *testbed) startManager(ctx context.Context, s *idleSide) error {
	binary := cmp.Or(b.controllerManager, b.Program("kube-controller-manager"))
	if _, err := os.Stat(binary); err != nil && b.controllerManager == "" {
		return errNoManager
	}
	process, err := b.StartManagerBinary(s.user, binary, s.endpoint, s.user)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, process.Kill)
	s.check = func() error {
		select {
		case <-process.Done():
			return fmt.Errorf("kube-controller-manager exited:\n%s", process.Tail())
		default:
		}
		if s.weir == nil {
			return nil
		}
		metrics, err := s.weir.Metrics(ctx)
		if watches := metrics.Sum("weir_watches_open"); err == nil && watches < minManagerWatches {
			err = fmt.Errorf("mirrors serve only %.0f watches", watches)
		}
		return err
	}
	return nil
}

func managerFigures(direct, proxied *idleSide, window time.Duration) idleFigures {
	without := direct.perMinute(window)
	with := proxied.perMinute(window)
	return idleFigures{
		direct: fmt.Sprintf("%.1f", without), proxied: fmt.Sprintf("%.1f", with), ratio: ratio(with, without), goal: "≤ 90", met: with <= 90,
	}
}
