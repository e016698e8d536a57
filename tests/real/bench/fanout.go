// The watch row of the defaults subcommand: each node watches all EndpointSlices, which are written at a steady rate.

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const (
	fanOutNodes = 1_000
	// The sides take turns several times, because a shared machine's speed changes within a minute.
	pacedRounds   = 3
	pacedWrites   = 100
	writeInterval = 50 * time.Millisecond
	// maxDelay is the goal for the 99th percentile of weir's delays.
	maxDelay = 150 * time.Millisecond
	// weirPause is the time between two writes to a connection at this many watchers, the default of --max-event-delay.
	weirPause = 100 * time.Millisecond
)

// fanOut is a row in which the sides are watched in turn. The same writes without watchers show their own cost.
type fanOut struct{}

func (fanOut) measure(ctx context.Context, r *rowRun) error {
	r.awaitMirrors(ctx, allSlices, client.Protobuf)
	// These reads also make the proxy keep its local replica while the other sides have their turns.
	if err := r.pacedRound(ctx, 4); err != nil {
		return err
	}
	return r.afterWarmUp(ctx, pacedRounds, func(rounds int) error {
		for range rounds {
			if err := r.pacedRound(ctx, pacedWrites); err != nil {
				return err
			}
		}
		return nil
	})
}

func (r *rowRun) pacedRound(ctx context.Context, writes int) error {
	for _, t := range r.live() {
		if t.floor != nil {
			t.fail(r.sendFromFloor(ctx, t, writes))
		} else {
			t.fail(r.watchPacedWrites(ctx, t, writes))
		}
	}
	settle(r.live(), 10*settleLimit)
	return meterSides(r.live(), whileUnwatched, func() error { return r.writePaced(ctx, writes, newSamples()) })
}

// sendFromFloor has the baseline send as many bytes as one weir process did, to as many sockets and with the same pauses.
func (r *rowRun) sendFromFloor(ctx context.Context, t *tally, writes int) error {
	const eventsPerPause = int(weirPause / writeInterval)
	size := int(r.wireBytesEach(serveSide)) * eventsPerPause
	if size == 0 {
		return fmt.Errorf("the baseline needs the bytes of the side %q", serveSide)
	}
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	sockets, err := t.floor.connect(ctx, scale(r.bed.settings, fanOutNodes))
	if err != nil {
		return err
	}
	if err := t.floor.load(make([]byte, size)); err != nil {
		return err
	}
	pauses := writes / eventsPerPause
	t.responses += writes * len(sockets)
	settle([]*tally{t}, settleLimit)
	return meterSides([]*tally{t}, whileServing, func() error {
		received := receive(sockets, pauses*size)
		for range pauses {
			if err := errors.Join(t.floor.send(0, len(sockets)), sleep(ctx, weirPause)); err != nil {
				return err
			}
		}
		return received.Wait()
	})
}

func (r *rowRun) writePaced(ctx context.Context, writes int, outcomes *samples) error {
	offsets := make([]time.Duration, writes)
	for n := range offsets {
		offsets[n] = time.Duration(n) * writeInterval
	}
	err := sendOpenLoop(ctx, offsets, func(n int, _ time.Time) {
		start := time.Now() // as for the delay of its event
		patch, err := json.Marshal(endpointSlice(n % sliceCount))
		if err == nil {
			_, err = r.writer.Write(ctx, http.MethodPatch, fmt.Sprint(writtenSlices, "/", sliceName(n%sliceCount)), patch)
		}
		outcomes.record(start, nil, err)
	})
	return errors.Join(err, outcomes.err("writes"))
}

// watchPacedWrites meters one side from the first write until every watcher has every event.
func (r *rowRun) watchPacedWrites(ctx context.Context, t *tally, writes int) error {
	watching, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	var counts pacedCounts
	informers := make([]pacedInformer, scale(r.bed.settings, fanOutNodes))
	ends := make([]error, len(informers))
	err := inParallel(len(informers), 16, func(n int) error {
		syncedOrEnded := make(chan error, 2)
		informers[n] = pacedInformer{
			side: t.target, client: newClient(t.endpoint, cluster.AdminToken), counts: &counts, onSynced: func() { syncedOrEnded <- nil },
		}
		running.Go(func() {
			ends[n] = informers[n].run(watching)
			syncedOrEnded <- ends[n]
		})
		return <-syncedOrEnded
	})
	if err != nil {
		return err
	}
	settle([]*tally{t}, 10*settleLimit)
	counts.firstWatchBytes.Store(0)
	want, written := writes*len(informers), newSamples()
	err = meterSides([]*tally{t}, whileServing, func() error {
		return errors.Join(r.writePaced(ctx, writes, written), wait.Within(requestTimeout, func() error {
			if got := int(counts.events.Load()); got != want {
				return fmt.Errorf("%d of %d events arrived", got, want)
			}
			return nil
		}))
	})
	t.responses += want
	t.writeTimes = append(t.writeTimes, written.latency...)
	t.wireBytes += want * int(counts.firstWatchBytes.Load()) / max(1, int(counts.firstWatchEvents.Load()))
	t.resumed += int(counts.resumed.Load())
	stop()
	running.Wait()
	for _, informer := range informers {
		t.delays = append(t.delays, informer.delays...)
	}
	return errors.Join(err, cmp.Or(ends...))
}

// explainDelays compares weir's delays of events with their goal, in a row that has any.
func (r *rowRun) explainDelays(out io.Writer) {
	for _, t := range r.live() {
		if len(t.delays) > 0 && t.weir != nil {
			delay := t.delays.p99()
			fmt.Fprintf(out, "    delay, %s: %s ms (≤ %s): %s\n", t.name, millis(delay), millis(maxDelay), verdict(delay <= maxDelay))
		}
	}
}

// addDelays adds the 99th percentiles of a row that has events.
func (r *rowRun) addDelays(out io.Writer) {
	header := []any{"99th percentile, in ms"}
	events, responses, ended := []any{"from a write's start to its event"}, []any{"to the write's response"}, []any{"watches that the server ended"}
	for _, t := range r.live() {
		if len(t.delays) > 0 && t.name != serveBeforeSide && t.name != shardsBeforeSide {
			header = append(header, t.name)
			events = append(events, millis(t.delays.p99()))
			responses = append(responses, millis(t.writeTimes.p99()))
			ended = append(ended, t.resumed)
		}
	}
	if len(header) == 1 {
		return
	}
	delays := newTable(out, "", header...)
	delays.add(events...)
	delays.add(responses...)
	delays.add(ended...)
}
