// The watch row of the defaults subcommand: informers on a connection each, and writes at a steady rate.

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/wait"
)

const (
	pacedWatchers = 400
	pacedWrites   = 400
	writeInterval = 20 * time.Millisecond
	endpointMaps  = "/api/v1/namespaces/kube-public/configmaps"
	endpointCount = 50
	// sentMark precedes the time at which a write was sent, in nanoseconds and 19 digits.
	sentMark = "sent at "
)

// pacedFanOut is a row in which the sides are watched in turn. The same writes without watchers show their own cost.
type pacedFanOut struct{}

// endpointList returns a text that is as large as an EndpointSlice of 10 pods, and compresses about as badly.
func endpointList() map[string]string {
	text := fmt.Sprint(sentMark, time.Now().UnixNano())
	for range 10 {
		text += fmt.Sprintf("\n10.%d.%d.%d on node-%d is ready, for the pod %016x%016x",
			rand.IntN(256), rand.IntN(256), rand.IntN(256), rand.IntN(manyNodes), rand.Uint64(), rand.Uint64())
	}
	return map[string]string{"endpoints": text}
}

func (b *testbed) createEndpointMaps(ctx context.Context) error {
	return b.createEach(endpointCount, func(admin *client.Client, n int) error {
		_, err := post(ctx, admin, endpointMaps, corev1.ConfigMap{ObjectMeta: named(fmt.Sprint("endpoints-", n)), Data: endpointList()})
		return err
	})
}

func (pacedFanOut) measure(ctx context.Context, r *rowRun) error {
	// The floor does not pace its writes, so it is no lower bound here.
	r.tallies = slices.DeleteFunc(r.tallies, func(t *tally) bool { return t.floor != nil })
	r.awaitMirrors(ctx, "configmaps", client.Protobuf)
	return r.afterWarmUp(ctx, pacedWrites, func(writes int) error {
		for _, t := range r.live() {
			t.fail(r.watchPacedWrites(ctx, t, writes))
		}
		settle(r.live(), 10*settleLimit)
		return meterSides(r.live(), whileUnwatched, func() error { return r.writePaced(ctx, writes, newSamples()) })
	})
}

func (r *rowRun) writePaced(ctx context.Context, writes int, outcomes *samples) error {
	offsets := make([]time.Duration, writes)
	for n := range offsets {
		offsets[n] = time.Duration(n) * writeInterval
	}
	err := sendOpenLoop(ctx, offsets, func(n int, _ time.Time) {
		start := time.Now() // as for the delay of its event
		patch := fmt.Appendf(nil, `{"data":{"endpoints":%q}}`, endpointList()["endpoints"])
		_, err := r.writer.Write(ctx, http.MethodPatch, fmt.Sprint(endpointMaps, "/endpoints-", n%endpointCount), patch)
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
	watchers := scale(r.bed.settings, pacedWatchers)
	if t.weir == nil {
		// On two cores the apiserver falls behind with more, and ends their watches.
		watchers = max(1, watchers/4)
	}
	var wireBytes, events atomic.Int64
	delays := make([]latencies, watchers)
	err := inParallel(watchers, 16, func(n int) error {
		c := newClient(t.endpoint, cluster.AdminToken)
		response, err := open(watching, c, endpointMaps+"?"+streamingQuery, withGzip(client.Protobuf))
		if err != nil {
			return err
		}
		body, err := decoded(response, func(bytes int) { wireBytes.Add(int64(bytes)) })
		if err == nil {
			_, err = readInitialEvents(body)
		}
		running.Go(func() {
			defer c.Close()
			defer response.Body.Close()
			if err == nil {
				delays[n] = readDelays(body, &events)
			}
		})
		return cmp.Or(t.checkSource(response.Header), err)
	})
	if err != nil {
		return err
	}
	settle([]*tally{t}, 10*settleLimit)
	wireBytes.Store(0)
	want, written := writes*watchers, newSamples()
	err = meterSides([]*tally{t}, whileServing, func() error {
		return errors.Join(r.writePaced(ctx, writes, written), wait.Within(requestTimeout, func() error {
			if got := int(events.Load()); got != want {
				return fmt.Errorf("%d of %d events arrived", got, want)
			}
			return nil
		}))
	})
	t.responses += want
	t.writeTimes = append(t.writeTimes, written.latency...)
	t.wireBytes += int(wireBytes.Load())
	stop()
	running.Wait()
	for _, own := range delays {
		t.delays = append(t.delays, own...)
	}
	return err
}

// readDelays returns the time from the start of each write until its event, once the watch has ended.
func readDelays(body io.Reader, events *atomic.Int64) (delays latencies) {
	for {
		frame, err := client.ReadFrame(body)
		if err != nil {
			return delays
		}
		if _, rest, found := bytes.Cut(frame.Object, []byte(sentMark)); found {
			digits, _, _ := bytes.Cut(rest, []byte("\n"))
			sent, _ := strconv.ParseInt(string(digits), 10, 64)
			delays = append(delays, time.Since(time.Unix(0, sent)))
			events.Add(1)
		}
	}
}

// delaySentence gives the published sides' delays of events, or "" for a row that has none.
func (r *rowRun) delaySentence() string {
	var sides []string
	for _, t := range r.live() {
		if len(t.delays) > 0 && t.name != serveBeforeSide && t.name != shardsBeforeSide {
			sides = append(sides, fmt.Sprintf("%s %s ms (%s)", t.name, millis(t.delays.p99()), millis(t.writeTimes.p99())))
		}
	}
	if len(sides) == 0 {
		return ""
	}
	return "From the start of a write to its event (and to its response), at the 99th percentile: " + strings.Join(sides, ", ") + "."
}
