// The delivery latency benchmark.

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// The write rate, half of what the apiserver sustains on two cores, and the number of writes.
const halfRate, timedWrites = 80, 2_000

// latency watches both the apiserver and weir, and measures the difference in each event's arrival time.
func (p *plane) latency(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	weir, err := p.StartMeasured(ctx, "weir", []string{"pods"})
	if err != nil {
		return err
	}
	defer weir.Kill()
	direct, errDirect := arrivals(ctx, p.A.Direct())
	through, errThrough := arrivals(ctx, weir.Endpoint(0))
	if err := errors.Join(errDirect, errThrough); err != nil {
		return err
	}
	void, err := p.write(ctx, halfRate, timedWrites)
	if err != nil {
		return err
	}
	added, err := between(direct(), through())
	if err != nil {
		return err
	}
	p50, p99 := added[len(added)/2].Seconds()*1e3, added[len(added)*99/100].Seconds()*1e3
	fmt.Fprintf(p.out, "| latency added to a delivery, %d updates/s: p50; p99 | %.2f; %.2f ms | 1; 5 ms | %s |\n",
		halfRate, p50, p99, verdict(p50 <= 1 && p99 <= 5, void))
	return nil
}

// write updates pods at the apiserver. void is set if the rate was not sustained.
func (p *plane) write(ctx context.Context, rate, count int) (void bool, err error) {
	words := fmt.Sprintf("watches --watchers 1 --rate %d --count %d --duration 1h", rate, count)
	said, err := p.report(ctx, words, "--kubeconfig", p.upstream.kubeconfig)
	return err == nil && said.Rows[0].Void, err
}

// arrival is a raw event and its arrival time. Decoding it on arrival would delay the other stream.
type arrival struct {
	line string
	at   time.Time
}

// arrivals opens a watch. The returned function waits for the events of all timed writes or the end of the
// stream.
func arrivals(ctx context.Context, endpoint client.Endpoint) (func() []arrival, error) {
	const path = "/api/v1/pods?watch=1&sendInitialEvents=false&resourceVersionMatch=NotOlderThan&resourceVersion=0"
	response, err := client.New(endpoint, cluster.AdminToken, "weir-bench/latency").Open(ctx, client.Request{Path: path})
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		return nil, errors.Join(errors.New(response.Status), response.Body.Close())
	}
	var came []arrival
	var reading sync.WaitGroup
	reading.Go(func() {
		defer response.Body.Close()
		for lines := bufio.NewScanner(response.Body); len(came) < timedWrites && lines.Scan(); {
			came = append(came, arrival{at: time.Now(), line: lines.Text()})
		}
	})
	return func() []arrival { reading.Wait(); return came }, nil
}

// between returns each event's delay in the second stream relative to the first, sorted.
func between(first, second []arrival) ([]time.Duration, error) {
	if len(first) != timedWrites || !slices.EqualFunc(first, second, func(a, b arrival) bool { return a.line == b.line }) {
		return nil, fmt.Errorf("the streams differ: %d and %d events of %d", len(first), len(second), timedWrites)
	}
	later := make([]time.Duration, len(first))
	for n := range later {
		later[n] = second[n].at.Sub(first[n].at)
	}
	slices.Sort(later)
	return later, nil
}
