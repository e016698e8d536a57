// Comparisons of random requests.

package corpus

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

const (
	// shortRequestCount and long are the request counts by mode. At most one in futureShare requests a future revision.
	shortRequestCount, longRequestCount = 500, 20_000
	futureShare                         = 100
	// workers is the number of concurrent requests. Most of them wait for a watch to end.
	workers = 64
	// maxDifferences is the number of differences that ends the run early.
	maxDifferences = 20
)

// TestRandomRequests compares the responses to random requests. Ordinary runs use a fixed seed; long mode
// explores new ones. WEIR_SEED sets the seed and WEIR_REQUESTS the count.
func TestRandomRequests(t *testing.T) {
	count := modes.Count(t, "WEIR_REQUESTS", shortRequestCount, longRequestCount)
	createExtraObjects(t)
	p := newComparer(t)
	g := newGenerator(modes.Seed(), count/futureShare)
	rows := make(chan row)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		defer close(rows)
		for i := range count {
			select {
			case rows <- g.next(i):
			case <-ctx.Done():
				return
			}
		}
	}()
	found, done := compareAll(ctx, cancel, p, rows)
	for _, difference := range found {
		t.Error(difference)
	}
	t.Logf("%d requests compared", done)
}

// compareAll compares rows concurrently and stops early after enough differences.
func compareAll(ctx context.Context, cancel context.CancelFunc, p *comparer, rows <-chan row) (found []string, done int) {
	var mu sync.Mutex
	var all errgroup.Group
	for range workers {
		all.Go(func() error {
			for r := range rows {
				err := p.compareRow(ctx, r)
				mu.Lock()
				done++
				if err != nil && ctx.Err() == nil {
					if found = append(found, err.Error()); len(found) == maxDifferences {
						cancel()
					}
				}
				mu.Unlock()
			}
			return nil
		})
	}
	all.Wait()
	return found, done
}

// createExtraObjects adds objects, so that lists and the history are longer than the recorded corpus needs.
func createExtraObjects(t *testing.T) {
	t.Helper()
	admin := plane.Upstream(cluster.AdminToken, defaultUserAgent)
	defer admin.Close()
	colors := []string{"red", "green", "blue"}
	for i := range 40 {
		namespace := []string{"orchard-a", "harbor"}[i%2]
		object := fmt.Sprintf(`{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"n-%d","labels":{"color":%q,"odd":"%d"}},"data":{"k":"<%d>"}}`, i, colors[i%3], i%7, i)
		if _, err := admin.Write(t.Context(), http.MethodPost, "/api/v1/namespaces/"+namespace+"/configmaps", []byte(object)); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 12 {
		object := fmt.Sprintf(`{"apiVersion":"metering.weir.test/v1","kind":"Gauge","metadata":{"name":"n-%d","labels":{"odd":"%d"}},"spec":{"color":%q,"level":%d}}`, i, i%7, colors[i%3], i)
		if _, err := admin.Write(t.Context(), http.MethodPost, "/apis/metering.weir.test/v1/namespaces/orchard/gauges", []byte(object)); err != nil {
			t.Fatal(err)
		}
	}
}
