// A background write workload.

package fresh

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
)

// backgroundWriter is a background writer that updates one resource at a steady rate in its own namespace.
type backgroundWriter struct {
	kind      resource
	ns        string
	cancel    context.CancelFunc
	done      sync.WaitGroup
	startTime time.Time

	mu     sync.Mutex
	writes int
	failed error
}

const (
	backgroundRate    = 100 // writes per second
	minBusyRate       = 15  // three times the rate at which weir calls a mirror busy
	backgroundWorkers = 6
	namesPerWorker    = 5 // per writer
)

// startBackgroundWriter starts a background writer, which stops when the test ends.
func startBackgroundWriter(t testing.TB, k resource) *backgroundWriter {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	c := &backgroundWriter{kind: k, ns: createNamespace(t, "crowd"), cancel: cancel, startTime: time.Now()}
	iterations := make(chan int)
	c.done.Go(func() {
		defer close(iterations)
		tick := time.NewTicker(time.Second / backgroundRate)
		defer tick.Stop()
		for iteration := 0; ; iteration++ {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
			iterations <- iteration
		}
	})
	for writer := range backgroundWorkers {
		upstream := upstreamClient(t)
		c.done.Go(func() {
			for iteration := range iterations {
				c.write(ctx, upstream, fmt.Sprintf("c-%d-%d", writer, iteration%namesPerWorker), iteration)
			}
		})
	}
	t.Cleanup(func() { c.stop(t) })
	return c
}

// write patches an object, or creates it if it is missing.
func (c *backgroundWriter) write(ctx context.Context, upstream *client.Client, name string, iteration int) {
	object := c.kind.object(name, iteration)
	path := c.kind.collectionPath(c.ns)
	content := http.Header{"Content-Type": {"application/merge-patch+json"}}
	response, err := upstream.Send(ctx, client.Request{Method: http.MethodPatch, Path: path + "/" + name, Header: content, Body: object})
	if err == nil && response.Status == http.StatusNotFound {
		_, err = upstream.Write(ctx, http.MethodPost, path, object)
	} else if err == nil && response.Status >= http.StatusMultipleChoices {
		err = fmt.Errorf("patch %s: %d %s", name, response.Status, client.Excerpt(response.Body))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		c.writes++
	} else if ctx.Err() == nil {
		c.failed = err
	}
}

// rate returns the writes per second so far.
func (c *backgroundWriter) rate() float64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return float64(c.writes) / time.Since(c.startTime).Seconds()
}

// assertBusy asserts that the write rate was at least minBusyRate.
func (c *backgroundWriter) assertBusy(t testing.TB) {
	t.Helper()
	rate := c.rate()
	t.Logf("%s: %.0f background writes/s", c.kind.plural, rate)
	if rate < minBusyRate {
		t.Errorf("%s had %.0f writes/s, want at least %d to count as busy", c.kind.plural, rate, minBusyRate)
	}
}

// stop stops the writers.
func (c *backgroundWriter) stop(t testing.TB) {
	c.cancel()
	c.done.Wait()
	if c.failed != nil {
		t.Errorf("background write: %v", c.failed)
	}
}
