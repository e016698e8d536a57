// The latency that weir adds to the delivery of an event.

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// arrival is a raw event and its arrival time. Decoding it on arrival would delay the other stream.
type arrival struct {
	event string
	at    time.Time
}

// deliveryLatency watches both the apiserver and weir, and compares the arrival times of each event.
func (b *testbed) deliveryLatency(ctx context.Context, results table) error {
	const rate = 80 // half of what the apiserver sustains on two cores
	writes := scale(b.settings, 2_000)
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	weir, err := b.StartMeasured(ctx, "weir", []string{"pods"})
	if err != nil {
		return err
	}
	defer weir.Kill()
	directDone, errDirect := recordArrivals(ctx, b.A.Direct(), writes)
	proxiedDone, errProxied := recordArrivals(ctx, weir.Endpoint(0), writes)
	if err := errors.Join(errDirect, errProxied); err != nil {
		return err
	}
	void, err := b.writePods(ctx, rate, writes)
	if err != nil {
		return err
	}
	direct, proxied := <-directDone, <-proxiedDone
	if len(direct) != writes || !slices.EqualFunc(direct, proxied, func(a, b arrival) bool { return a.event == b.event }) {
		return fmt.Errorf("the streams differ: %d and %d events for %d writes", len(direct), len(proxied), writes)
	}
	added := make(latencies, writes)
	for n := range added {
		added[n] = proxied[n].at.Sub(direct[n].at)
	}
	results.add(fmt.Sprintf("latency added to a delivery, %d updates/s: p50; p99", rate), millis(added.p50())+"; "+millis(added.p99())+" ms",
		"1; 5 ms", verdictUnlessVoid(added.p50() <= time.Millisecond && added.p99() <= 5*time.Millisecond, void))
	return nil
}

// recordArrivals opens a watch of pods. The channel yields its first count events, or fewer if it ends.
func recordArrivals(ctx context.Context, endpoint client.Endpoint, count int) (<-chan []arrival, error) {
	const path = "/api/v1/pods?watch=1&sendInitialEvents=false&resourceVersionMatch=NotOlderThan&resourceVersion=0"
	response, err := open(ctx, newClient(endpoint, cluster.AdminToken), path, nil)
	if err != nil {
		return nil, err
	}
	done := make(chan []arrival, 1)
	go func() {
		defer response.Body.Close()
		var arrivals []arrival
		for lines := bufio.NewScanner(response.Body); len(arrivals) < count && lines.Scan(); {
			arrivals = append(arrivals, arrival{at: time.Now(), event: lines.Text()})
		}
		done <- arrivals
	}()
	return done, nil
}
