// The phase slices of the cluster subcommand: weir's CPU time for one delivery of an EndpointSlice, and that of weir-floor.

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"weir.dev/tests/real/internal/kubemark"
)

// sliceRoundTime is the period of the heartbeats and of weir's probes, so that each round has the same idle cost.
const sliceRoundTime = 10 * time.Second

// sliceIntervals are the times between two changes: about that of the rollout, and one at which weir sends two events in one write.
var sliceIntervals = []time.Duration{200 * time.Millisecond, weirPause / 2}

// sliceRound is a number of changes at a steady rate.
type sliceRound struct {
	changes  int
	interval time.Duration
}

func (t *clusterTurn) sliceRound(interval time.Duration) sliceRound {
	return sliceRound{max(2, scale(t.settings, int(sliceRoundTime/interval))), interval}
}

func (t *clusterTurn) deliverSlices(ctx context.Context) error {
	if t.plan.scrapes != "" {
		if err := t.scrapeSlices(ctx); err != nil || t.side.name != "weir" {
			return err
		}
	}
	weir := server{name: "weir", pids: t.cluster.PIDs(kubemark.Weir)}
	idle, elapsed, err := meterCPU([][]int{weir.pids}, func() error { return sleep(ctx, scale(t.settings, sliceRoundTime)) })
	if err != nil {
		return err
	}
	idleCores := idle[0].Seconds() / elapsed.Seconds()
	fmt.Printf("\nEndpointSlices for %d watchers at %d processes, which use %.3f cores when idle:\n", t.size, len(weir.pids), idleCores)
	for _, interval := range sliceIntervals {
		round := t.sliceRound(interval)
		if err := t.compareDeliveries(ctx, weir, idleCores, round); err != nil {
			return err
		}
		if t.profiles == "" {
			continue
		}
		// The profile has a round of its own, because sampling makes every context switch more expensive.
		bed, title := &testbed{Cluster: t.cluster.Plane, settings: t.settings}, fmt.Sprint("slices every ", interval)
		err := bed.profileIfAsked(ctx, title, weir, func() error {
			_, err := t.changeSlices(ctx, round)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (t *clusterTurn) compareDeliveries(ctx context.Context, weir server, idleCores float64, round sliceRound) error {
	var eventBytes int
	used, elapsed, err := meterCPU([][]int{weir.pids, t.cluster.PIDs(kubemark.Listeners), t.cluster.PIDs(kubemark.Nodes)}, func() (err error) {
		eventBytes, err = t.changeSlices(ctx, round)
		return err
	})
	if err != nil {
		return err
	}
	microseconds := func(seconds float64) float64 { return seconds * 1e6 / float64(round.changes*t.size) }
	each := microseconds(used[0].Seconds() - idleCores*elapsed.Seconds())
	fmt.Printf("    %d changes of %d bytes, one every %v, in %.1f s: weir takes %.1f µs for a delivery, or %.1f with its idle cost; CPU s of listeners %.2f, of hollow %.2f\n",
		round.changes, eventBytes, round.interval, elapsed.Seconds(), each, microseconds(used[0].Seconds()), used[1].Seconds(), used[2].Seconds())
	floor, err := floorTime(ctx, t.floor, t.cluster.Plane.Dir, t.size, round, eventBytes)
	if err != nil {
		// The side's other phases need no baseline.
		t.fail(fmt.Errorf("weir-floor: %w", err))
		return ctx.Err()
	}
	fmt.Printf("    weir-floor takes %.1f µs, so weir takes %.1f times as long\n", microseconds(floor.Seconds()), each/microseconds(floor.Seconds()))
	return nil
}

// changeSlices changes the apps' slices in turn, waits until every listener has every event, and returns an event's mean size.
func (t *clusterTurn) changeSlices(ctx context.Context, round sliceRound) (eventBytes int, err error) {
	slices, errSlices := t.cluster.AppSlices(ctx)
	before, errStatus := t.awaitListeners(ctx, func(s listenerStatus) bool { return s.Behind == 0 })
	if err := errors.Join(errSlices, errStatus); err != nil {
		return 0, err
	}
	errs := make([]error, round.changes)
	err = sendOpenLoop(ctx, round.offsets(), func(n int, _ time.Time) {
		slice := slices[n%len(slices)]
		errs[n] = t.cluster.ChangeSlice(ctx, slice.Namespace, slice.Name)
	})
	if err := errors.Join(append(errs, err)...); err != nil {
		return 0, err
	}
	deliveries := int64(round.changes * t.listenerCount())
	after, err := t.awaitListeners(ctx, func(s listenerStatus) bool { return s.Events-before.Events >= deliveries })
	return int((after.Bytes - before.Bytes) / deliveries), err
}

func (r sliceRound) offsets() []time.Duration {
	offsets := make([]time.Duration, r.changes)
	for n := range offsets {
		offsets[n] = time.Duration(n) * r.interval
	}
	return offsets
}

// floorTime returns the CPU time in which weir-floor writes as many events to a socket for each watcher. Like weir, it writes the
// events of one pause together.
func floorTime(ctx context.Context, binary, logs string, watchers int, round sliceRound, eventBytes int) (time.Duration, error) {
	// The greeting is looked up in the log, so each process needs a new one.
	dir, err := os.MkdirTemp(logs, floorSide)
	if err != nil {
		return 0, err
	}
	floor, err := startFloor(ctx, binary, dir)
	if err != nil {
		return 0, err
	}
	defer floor.process.Kill()
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	sockets, err := floor.connect(ctx, watchers)
	if err != nil {
		return 0, err
	}
	eventsPerWrite := max(1, int(weirPause/round.interval))
	writes := round.changes / eventsPerWrite
	if err := floor.load(make([]byte, eventsPerWrite*eventBytes)); err != nil {
		return 0, err
	}
	used, _, err := meterCPU([][]int{{floor.process.PID()}}, func() error {
		received := receive(sockets, writes*eventsPerWrite*eventBytes)
		for range writes {
			if err := errors.Join(floor.send(0, len(sockets)), sleep(ctx, max(weirPause, round.interval))); err != nil {
				return err
			}
		}
		return received.Wait()
	})
	return used[0], err
}
