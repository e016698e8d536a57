// Checks the set-up, and runs the member for as long as every sharded controller works.
//
// A member joins only once a worker has taken a request from the controller's queue. It is not enough that
// the controller's sources have started: they also run while it waits for a cache, or warms up without
// leading.

package shardmanager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	"sigs.k8s.io/controller-runtime/pkg/log"
	"sigs.k8s.io/controller-runtime/pkg/metrics"

	"weir.dev/controllers/internal/election"
	"weir.dev/controllers/internal/failure"
)

// NeedLeaderElection tells the manager to start the group in every replica.
func (g *Group) NeedLeaderElection() bool { return false }

// Start is called by the manager. It checks the set-up, waits until the workers of every sharded controller run, and then
// runs the member; see [sharding.Member.Run]. If a sharded controller stops early, it leaves and returns an error.
func (g *Group) Start(ctx context.Context) error {
	if g.isAdded.Swap(true) {
		return errors.New("sharding: the group was started twice; add it to one manager, once")
	}
	if g.hasRun.Swap(true) {
		return nil
	}
	return g.run(ctx)
}

func (g *Group) run(ctx context.Context) (err error) {
	close(g.started)
	defer func() { g.fail(cmp.Or(err, errors.New("sharding: the group has stopped"))) }()
	if err := g.checkControllers(); err != nil {
		return err
	}
	if err := g.awaitSources(ctx); err != nil || ctx.Err() != nil {
		return err
	}
	working, giveUp := failure.WithCancel(ctx)
	defer giveUp(nil)
	context.AfterFunc(working, g.stop)
	defer context.AfterFunc(g.failed, func() { giveUp(context.Cause(g.failed)) })()
	if err := g.runMember(working); err != nil || ctx.Err() != nil {
		return err
	}
	return context.Cause(working)
}

func (g *Group) runMember(ctx context.Context) error {
	// A member must not claim slots that no controller of this replica would serve.
	// A source that two controllers share joins the list again when the second starts.
	for i := 0; i < len(g.allSources()); i++ {
		if err := g.allSources()[i].check(ctx); err != nil || ctx.Err() != nil {
			return err
		}
	}
	exported := newCollector(g.options.Group, g.member.Status)
	// A test may run several members of a group in one process. The first exports its metrics.
	if metrics.Registry.Register(exported) == nil {
		defer metrics.Registry.Unregister(exported)
	}
	if g.election.IsUsed() {
		ctx = election.With(ctx, g.election)
	}
	return g.member.Run(log.IntoContext(ctx, g.logger))
}

// checkControllers fails if a sharded controller lacks one of its two parts.
func (g *Group) checkControllers() error {
	g.mu.RLock()
	defer g.mu.RUnlock()
	if g.scheme == nil {
		return errNoOptions
	} else if g.mistake != nil {
		return g.mistake
	}
	for name, k := range g.kinds {
		if sources := g.countSources(k); k.gates > 0 && sources == 0 {
			return errNoSource(name.String())
		} else if sources > 0 && k.gates == 0 {
			return errNoGate(name.String())
		}
	}
	if len(g.sources) == 0 {
		return errors.New("sharding: no controller is sharded; build one with group.Complete, which also adds the group to the manager")
	}
	return nil
}

func errNoSource(kind string) error {
	return fmt.Errorf("sharding: nothing enqueues a %s for one of its gated controllers when a slot opens; "+
		"build each with group.Complete, or add WatchesRawSource(group.Opened(...)) to it", kind)
}

func errNoGate(kind string) error {
	return fmt.Errorf("sharding: two replicas could reconcile one %s; build each of its sharded controllers with group.Complete, "+
		"or wrap its reconciler in group.Gate", kind)
}

// countSources needs the lock.
func (g *Group) countSources(k *kind) (count int) {
	for _, s := range g.sources {
		if s.kind == k {
			count++
		}
	}
	return count
}

// awaitSources waits until every sharded controller has started its sources, or the context has ended.
func (g *Group) awaitSources(ctx context.Context) error {
	for _, s := range g.allSources() {
		if !g.await(ctx, s.started) {
			return fmt.Errorf("sharding: the controller of %s has not started; if the manager uses leader election, "+
				"build that controller with group.Complete, or give it the option NeedLeaderElection: false", s.name)
		}
	}
	// Two gated controllers may share a source, which shows only when both have started it.
	var lacking error
	_ = wait.PollUntilContextTimeout(ctx, 10*time.Millisecond, g.startLimit, true, func(context.Context) (bool, error) {
		lacking = g.checkSourceCounts()
		return lacking == nil, nil
	})
	if ctx.Err() != nil {
		return nil
	}
	return lacking
}

func (g *Group) checkSourceCounts() error {
	g.mu.RLock()
	defer g.mu.RUnlock()
	for name, k := range g.kinds {
		if k.gates > g.countSources(k) {
			return errNoSource(name.String())
		}
	}
	return nil
}

// await returns false if the channel is still open after the start limit.
func (g *Group) await(ctx context.Context, started <-chan struct{}) bool {
	select {
	case <-started:
	case <-ctx.Done():
	case <-time.After(g.startLimit):
		return false
	}
	return true
}

// check waits until the controller works, or the context has ended.
func (s *opened) check(ctx context.Context) error {
	if err := s.awaitWorkers(ctx); err != nil || ctx.Err() != nil {
		return err
	} else if !s.watchesPrimary() {
		return fmt.Errorf("sharding: a controller that is sharded by %s does not watch that kind; name the kind of its For", s.name)
	}
	return nil
}

// awaitWorkers waits until a worker has taken the probe. A controller has sources but no workers while any of its sources
// has not synced, and with EnableWarmup until it leads. Its CacheSyncTimeout bounds the first.
func (s *opened) awaitWorkers(ctx context.Context) error {
	g := s.group
	for isTaken := false; !g.await(ctx, s.answered); isTaken = s.queue.Len() == 0 {
		if !isTaken {
			g.logger.Info("waiting for the workers of a sharded controller; "+
				"check that all its kinds can be listed, and that it does not wait for leader election", "kind", s.name)
			continue
		}
		g.mu.RLock()
		lacksGate := s.kind.gates < g.countSources(s.kind)
		g.mu.RUnlock()
		if lacksGate {
			return errNoGate(s.name)
		}
		// A reconciler around the gate has dropped the probe.
		s.markWorking()
	}
	return nil
}
