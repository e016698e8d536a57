// The offload workload of a fleet: a kubelet and two agents on each node, which start, run while pods come and go, and restart.

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"weir.dev/tests/real/cluster"
)

const (
	fleetNodes   = 1_000
	steadyWindow = time.Minute
	// startingClients bounds the clients that start at a time. All at once would time out on a small machine.
	startingClients = 120
	// startTimeout bounds the start of all clients of one side, which is limited by the CPU.
	startTimeout = 15 * time.Minute
	// minStartShare is the share of a start's responses that mirrors must serve. A start takes all cores, so some
	// proofs can be late. The fallback is then part of weir's cost, and the row gives its share.
	minStartShare = 0.5
	// minFirstTimeout leaves a staggered watch the time for its initial events.
	minFirstTimeout = 10 * time.Second
)

// fleetSide is the running fleet of one side.
type fleetSide struct {
	*side
	informerCounts
	// clients has the connection of each member.
	clients clientPool
	// stop ends all informers and closes their connections.
	stop func()
}

func newFleetSide(s *side) *fleetSide { return &fleetSide{side: s, stop: func() {}} }

// staggeredTimeout spreads the first timeouts over the mean timeout. Watches are then renewed at the rate of a
// fleet that has run for long, so a short window needs no shortened timeouts.
func staggeredTimeout(informer int) time.Duration {
	const stride = 7 * time.Second // coprime to the mean timeout in seconds
	return minFirstTimeout + time.Duration(informer)*stride%meanWatchTimeout
}

func usualTimeout(int) time.Duration { return watchTimeout() }

// restart stops the running clients, starts the given ones on new connections, and waits until they have synced.
func (f *fleetSide) restart(ctx context.Context, members []fleetMember, firstTimeout func(informer int) time.Duration) error {
	f.stop()
	f.answers.Store(newSamples())
	ctx, cancel := context.WithCancelCause(ctx)
	limit := time.AfterFunc(startTimeout, func() { cancel(fmt.Errorf("the clients did not sync within %s", startTimeout)) })
	defer limit.Stop()
	var running sync.WaitGroup
	pool := make(clientPool, len(members))
	f.clients = pool
	f.stop = func() {
		cancel(nil)
		running.Wait()
		pool.close()
	}
	return inParallel(len(members), startingClients, func(n int) error {
		member := members[n]
		pool[n] = member.connect(f.endpoint())
		start := func(k int) <-chan struct{} {
			i := &informer{client: pool[n], path: member.paths[k], counts: &f.informerCounts}
			return i.start(ctx, firstTimeout(member.firstInformer+k), &running)
		}
		// Concurrent first requests would each dial a connection.
		<-start(0)
		var others []<-chan struct{}
		for k := 1; k < len(member.paths); k++ {
			others = append(others, start(k))
		}
		for _, synced := range others {
			<-synced
		}
		return context.Cause(ctx)
	})
}

// warmUp restarts the clients of one node until weir serves all their informers from mirrors. One node is no fleet,
// so with direct reads it takes all rounds, in which the mirrors load.
func (f *fleetSide) warmUp(ctx context.Context, members []fleetMember) error {
	for range warmUpRounds {
		if err := errors.Join(f.restart(ctx, members, usualTimeout), sleep(ctx, time.Second)); err != nil {
			return err
		}
		if f.answers.Load().mirrorShare() == 1 {
			break
		}
	}
	return f.answers.Load().check("warm-up", isMirrorOrDirectRead, 1)
}

// beginWindow resets the counts. It fails if an informer has given up, which would be missing from the window.
func (f *fleetSide) beginWindow() error {
	f.renewals.Store(0)
	return f.answers.Swap(newSamples()).check("before the window", isAny, 1)
}

// checkRenewals fails unless the watches were renewed at about their usual rate since the window began.
func (f *fleetSide) checkRenewals(watches int, window time.Duration) error {
	expected := float64(watches) * window.Seconds() / meanWatchTimeout.Seconds()
	if renewed := float64(f.renewals.Load()); renewed < expected/2 || renewed > expected*2 {
		return fmt.Errorf("%.0f renewals instead of about %.0f", renewed, expected)
	}
	return nil
}

// fleetRun is the fleet on both sides.
type fleetRun struct {
	*offloadTestbed
	members                   []fleetMember
	directFleet, proxiedFleet *fleetSide
}

func (b *offloadTestbed) fleet(ctx context.Context, title string) error {
	nodes := scale(b.settings, fleetNodes)
	// The fleet gets a weir of its own, without the mirrors and tokens of other rows. Audited reads would be reviewed.
	if err := b.replaceWeir(ctx, "--preload", "secrets:protobuf", "--audit="); err != nil {
		return err
	}
	members, err := b.createFleet(ctx, nodeNames(nodes))
	if err != nil {
		return err
	}
	r := fleetRun{b, members, newFleetSide(b.direct), newFleetSide(b.proxied)}
	defer func() {
		r.directFleet.stop()
		r.proxiedFleet.stop()
	}()
	title = fmt.Sprintf("%s of %s nodes, %s watches: ", title, thousands(nodes), thousands(r.watches()))
	return b.withPace(ctx, busy, func() error {
		if err := r.proxiedFleet.warmUp(ctx, members[:membersPerNode]); err != nil {
			return err
		}
		if err := r.measureStart(ctx, title+"first start, no token known", staggeredTimeout, cpuNearDirect); err != nil {
			return err
		}
		if err := sleep(ctx, minFirstTimeout); err != nil {
			return err
		}
		if err := r.measureSteady(ctx, title+"steady", sleep, cpuAtMost(10), requestsAtMost(10)); err != nil {
			return err
		}
		if err := r.measureSteady(ctx, title+"5 pod starts a second", r.replacePods, cpuAtMost(8), requestsAtMost(10)); err != nil {
			return err
		}
		if err := r.measureStart(ctx, title+"restart of all clients", usualTimeout, cpuAtMost(10), requestsAtMost(10)); err != nil {
			return err
		}
		return r.addNote()
	})
}

func (r fleetRun) watches() int { return countWatches(r.members) }

// measureStart starts the clients of one side after those of the other, because a start uses all cores.
func (r fleetRun) measureStart(ctx context.Context, title string, firstTimeout func(int) time.Duration, goals ...goal) error {
	var costs []cost
	for _, f := range []*fleetSide{r.proxiedFleet, r.directFleet} {
		measured, err := r.measureSides(ctx, []*side{f.side}, func() error {
			// The pause includes the requests that weir sends after it has responded.
			return errors.Join(f.restart(ctx, r.members, firstTimeout), sleep(ctx, time.Second))
		})
		if err != nil {
			return err
		}
		costs = append(costs, measured...)
	}
	row := offloadRow{title: title, direct: costs[1], proxied: costs[0], goals: goals}
	answers := r.proxiedFleet.answers.Load()
	row.void = errors.Join(r.directFleet.answers.Load().check("direct", isDirect, 1),
		answers.check("weir", isMirror, minStartShare), checkCounted(row.direct, r.watches()))
	row.remark = answers.shareRemark()
	r.report.addWorkload(row)
	return nil
}

// measureSteady measures the running fleet while load runs for a window.
func (r fleetRun) measureSteady(ctx context.Context, title string, load func(context.Context, time.Duration) error, goals ...goal) error {
	window := r.window(steadyWindow)
	var void error
	costs, err := r.measureSides(ctx, r.sides(), func() error {
		void = errors.Join(r.directFleet.beginWindow(), r.proxiedFleet.beginWindow())
		end := time.Now().Add(window)
		err := errors.Join(load(ctx, window), sleep(ctx, time.Until(end)))
		void = errors.Join(void, r.directFleet.checkRenewals(r.watches(), window), r.proxiedFleet.checkRenewals(r.watches(), window))
		void = errors.Join(void, r.directFleet.answers.Load().check("direct", isDirect, 1),
			r.proxiedFleet.answers.Load().check("weir", isMirrorOrDirectRead, minShare))
		return err
	})
	if err != nil {
		return err
	}
	r.report.addWorkload(offloadRow{
		title: fmt.Sprintf("%s for %.0f s", title, window.Seconds()), direct: costs[0], proxied: costs[1], void: void,
		remark: r.proxiedFleet.answers.Load().shareRemark(), goals: goals, load: loadSize{float64(len(r.members) / membersPerNode), "nodes"},
	})
	return nil
}

func (r fleetRun) addNote() error {
	var gibibytes []any
	for _, process := range []*cluster.Process{r.direct.apiserver.Process(), r.proxied.apiserver.Process(), r.proxied.weir.Process()} {
		bytes, err := cluster.ResidentBytes(process.PID())
		if err != nil {
			return err
		}
		gibibytes = append(gibibytes, float64(bytes)/(1<<30))
	}
	r.report.addFigure(fmt.Sprintf("Resident memory after the fleet's restart: the apiserver %.1f GiB direct and %.1f GiB with weir, weir %.1f GiB.", gibibytes...))
	r.report.addNote(fmt.Sprintf("The fleet repeated %d requests direct and %d through weir, after a 410, 429 or 504 or a lost connection or stream.",
		r.directFleet.retries.Load(), r.proxiedFleet.retries.Load()))
	return nil
}
