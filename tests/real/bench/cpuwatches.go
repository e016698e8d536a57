// The watch rows of the cpu subcommand. A step is some writes, and ends when every watcher has their events.

package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

const (
	fanOutWatchers = 500
	fanOutRounds   = 5
	// watchesPerConnection keeps 5,000 watchers on each of several sides within the limit of open files.
	watchesPerConnection = 50
	// burstTransit is the time for the apiserver to send a burst's last event to all feeds.
	burstTransit = 20 * time.Millisecond
)

// fanOut is a row in which all watchers get every event. The sides take turns, and each watches the config maps of
// its own namespace. A further turn writes to a namespace without watchers, which shows the cost of the writes.
type fanOut struct {
	burst        int
	stepsPerTurn int
	http1        bool
}

func (f fanOut) measure(ctx context.Context, r *rowRun) error {
	w, err := r.startWatchRun(ctx, "configmaps")
	if err != nil {
		return err
	}
	defer w.close()
	watchers := scale(r.bed.settings, fanOutWatchers)
	for namespace, t := range r.tallies {
		path := filledCollection(w.resource, namespace) + "?watch=1&resourceVersion=" + w.version
		w.open(t, slices.Repeat([][]watchSpec{{{path: path}}}, watchers), f.http1)
	}
	warmUp := f
	warmUp.stepsPerTurn = 1
	if err := warmUp.round(ctx, w, watchers); err != nil {
		return err
	}
	return r.afterWarmUp(ctx, fanOutRounds, func(rounds int) error {
		for range rounds {
			if err := f.round(ctx, w, watchers); err != nil {
				return err
			}
		}
		return nil
	})
}

func (f fanOut) round(ctx context.Context, w *watchRun, watchers int) error {
	turn := func(sides []*tally, namespace int) error {
		for range f.stepsPerTurn {
			objects := make([]int, f.burst)
			for n := range objects {
				objects[n] = namespace + filledNamespaces*(n%(w.bed.pods/filledNamespaces))
			}
			if err := w.step(ctx, objects, sides, 0, watchers); err != nil {
				return err
			}
		}
		return nil
	}
	for namespace, t := range w.tallies {
		if t.void != nil {
			continue
		}
		settle(w.live(), settleLimit)
		if err := meterSides([]*tally{t}, whileServing, func() error { return turn([]*tally{t}, namespace) }); err != nil {
			return err
		}
	}
	settle(w.live(), settleLimit)
	return meterSides(w.live(), whileUnwatched, func() error { return turn(nil, filledNamespaces-1) })
}

// nodeWatchers is a row in which each event has one watcher. All sides share the writes. Their cost is not
// subtracted, because one delivery is too cheap to tell from it.
type nodeWatchers struct{ writes int }

func (l nodeWatchers) measure(ctx context.Context, r *rowRun) error {
	w, err := r.startWatchRun(ctx, "pods")
	if err != nil {
		return err
	}
	defer w.close()
	var watches []watchSpec
	for _, node := range nodeNames(scale(r.bed.settings, manyNodes)) {
		watches = append(watches, watchSpec{podsOfNode(node) + "&watch=1&resourceVersion=" + w.version, `"nodeName":"` + node + `"`})
	}
	for _, t := range r.tallies {
		w.open(t, slices.Collect(slices.Chunk(watches, watchesPerConnection)), false)
	}
	// The first pods lie on the node with their own number.
	nodes := min(len(watches), r.bed.pods/podsPerNode)
	steps := func(count int) error {
		for n := range count {
			if err := w.step(ctx, []int{n % nodes}, r.live(), n%nodes/watchesPerConnection, 1); err != nil {
				return err
			}
		}
		return nil
	}
	if err := steps(5); err != nil {
		return err
	}
	return r.afterWarmUp(ctx, l.writes, func(writes int) error {
		return meterSides(r.live(), whileServing, func() error { return steps(writes) })
	})
}

// watchRun holds the watchers of a row.
type watchRun struct {
	*rowRun
	resource string
	// version is the resourceVersion from which all watches start.
	version string
	// reference has the events that the watchers must get. It watches the apiserver that takes the writes.
	reference eventReader
	audiences map[*tally]*audience
	// streams ends all watches when it is done.
	streams context.Context
	cancel  context.CancelFunc
}

// startWatchRun leaves the relay out of the row, because no bound for watches refers to it.
func (r *rowRun) startWatchRun(ctx context.Context, resource string) (*watchRun, error) {
	r.tallies = slices.DeleteFunc(r.tallies, func(t *tally) bool { return t.name == relaySide })
	r.awaitMirrors(ctx, resource, "application/json")
	version, err := r.write(ctx, resource, 0)
	if err = cmp.Or(err, sleep(ctx, 4*ingestPause)); err != nil {
		return nil, err
	}
	streams, cancel := context.WithCancel(ctx)
	// Only the filled objects have this label.
	response, err := openWatch(streams, r.writer, "/api/v1/"+resource+"?watch=1&labelSelector=tier&resourceVersion="+version, nil, nil)
	if err != nil {
		cancel()
		return nil, err
	}
	context.AfterFunc(streams, func() { response.Body.Close() })
	return &watchRun{r, resource, version, response.eventReader, map[*tally]*audience{}, streams, cancel}, nil
}

// open starts a side's watchers, which are grouped by connection. The floor gets as many sockets.
func (w *watchRun) open(t *tally, connections [][]watchSpec, http1 bool) {
	if t.void != nil {
		return
	}
	a := newAudience()
	w.audiences[t] = a
	if t.floor != nil {
		sockets, err := t.floor.connect(w.streams, len(connections))
		for _, socket := range sockets {
			a.follow(socket, "")
		}
		t.fail(err)
		return
	}
	connect := client.New
	if http1 {
		connect = client.NewHTTP1
	}
	for range connections {
		a.clients = append(a.clients, connect(t.endpoint, cluster.AdminToken, "weir-bench/watcher"))
	}
	t.fail(inParallel(len(connections), 16, func(n int) error {
		for _, watch := range connections[n] {
			response, err := open(w.streams, a.clients[n], watch.path, nil)
			if err != nil {
				return err
			}
			a.follow(response.Body, watch.required)
			if isHTTP1 := response.ProtoMajor == 1; isHTTP1 != http1 {
				return fmt.Errorf("the response came over %s", response.Proto)
			}
			if err := t.checkSource(response.Header); err != nil {
				return err
			}
		}
		return nil
	}))
}

func (w *watchRun) close() {
	w.cancel()
	for _, a := range w.audiences {
		a.close()
	}
}

// step writes the objects, and waits until the sides have delivered each event to this many watchers. The floor
// writes to as many sockets, from firstSocket on.
func (w *watchRun) step(ctx context.Context, objects []int, sides []*tally, firstSocket, watchers int) error {
	events, err := w.writeAll(ctx, objects)
	if err != nil {
		return err
	}
	w.bytesEach = len(events) / len(objects)
	for _, t := range sides {
		if t.floor != nil && t.void == nil {
			t.fail(t.floor.forward(events, firstSocket, watchers))
		}
	}
	for _, t := range sides {
		if t.void == nil {
			t.fail(w.audiences[t].await(ctx, events, watchers))
			t.responses += len(objects) * watchers
		}
	}
	return ctx.Err()
}

// writeAll writes the objects concurrently, and returns their events. The apiserver spreads a burst over tens of
// milliseconds, so the events are held back until weir can get them at once, as the floor does.
func (w *watchRun) writeAll(ctx context.Context, objects []int) (events []byte, err error) {
	if len(objects) > 1 {
		w.bed.A.Relay.Stall(true)
		defer w.bed.A.Relay.Stall(false)
		defer time.Sleep(burstTransit)
	}
	err = inParallel(len(objects), -1, func(n int) error {
		_, err := w.write(ctx, w.resource, objects[n])
		return err
	})
	if err != nil {
		return nil, err
	}
	for range objects {
		_, event, err := w.reference.next()
		if err != nil {
			return nil, fmt.Errorf("the reference watch ended: %w", err)
		}
		events = append(append(events, event...), '\n')
	}
	return events, nil
}
