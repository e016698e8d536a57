// Sending and timing requests, for the loads that `weir bench` cannot generate.

package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"weir.dev/tests/real/internal/client"
)

// requestTimeout limits a list, or the initial events of a WatchList.
const requestTimeout = 30 * time.Second

type latencies []time.Duration

// quantile returns the nearest-rank quantile, or 0 if there are no values.
func (l latencies) quantile(q float64) time.Duration {
	if len(l) == 0 {
		return 0
	}
	rank := int(math.Ceil(q*float64(len(l)) - 1e-6))
	return slices.Sorted(slices.Values(l))[max(rank, 1)-1]
}

func (l latencies) p50() time.Duration { return l.quantile(0.5) }
func (l latencies) p99() time.Duration { return l.quantile(0.99) }

// samples are the outcomes of concurrent requests.
type samples struct {
	mu       sync.Mutex
	latency  latencies      // of the successful requests
	sources  map[string]int // successful requests by proof or passthrough reason
	failures map[string]int // by error message
}

func newSamples() *samples { return &samples{sources: map[string]int{}, failures: map[string]int{}} }

// record adds an outcome. Latency counts from the due time, which avoids coordinated omission.
func (s *samples) record(due time.Time, header http.Header, err error) {
	latency := time.Since(due)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.failures[err.Error()]++
		return
	}
	s.latency = append(s.latency, latency)
	s.sources[cmp.Or(strings.TrimPrefix(header.Get(client.AnsweredByHeader), "mirror; "), "apiserver")]++
}

// err returns an error if any request failed.
func (s *samples) err(title string) error {
	if len(s.failures) == 0 {
		return nil
	}
	return fmt.Errorf("%s: failed requests: %v", title, s.failures)
}

// sendOpenLoop calls send at each offset from now, whatever became of the earlier calls, and waits for all.
func sendOpenLoop(ctx context.Context, offsets []time.Duration, send func(n int, due time.Time)) error {
	var inFlight sync.WaitGroup
	defer inFlight.Wait()
	start := time.Now()
	for n, offset := range offsets {
		due := start.Add(offset)
		if err := sleep(ctx, time.Until(due)); err != nil {
			return err
		}
		inFlight.Go(func() { send(n, due) })
	}
	return nil
}

// statusError is a response status other than 200.
type statusError string

func (e statusError) Error() string { return string(e) }

// open sends a GET request and returns a successful response. The caller closes its body.
func open(ctx context.Context, c *client.Client, path string, header http.Header) (*http.Response, error) {
	response, err := c.Open(ctx, client.Request{Path: path, Header: header})
	if err != nil || response.StatusCode == http.StatusOK {
		return response, err
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body) // closing an unread body would reset the stream
	return nil, statusError(response.Status)
}

// get is like open, but discards the body and returns the response's header.
func get(ctx context.Context, c *client.Client, path string, header http.Header) (http.Header, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := open(ctx, c, path, header)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	return response.Header, err
}

// clientPool is a set of clients with a connection each, used round-robin.
type clientPool []*client.Client

func (p clientPool) pick(n int) *client.Client { return p[n%len(p)] }

func (p clientPool) close() {
	for _, c := range p {
		c.Close()
	}
}
