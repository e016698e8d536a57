package corpus

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/modes"
)

const (
	// usually and long are how many requests are made; of each 10,000 at most 100 wait for what is yet to come.
	usually, long = 4_000, 1_000_000
	futureShare   = 100
	// workers are how many are under way at once. Most wait for the end of a stream.
	workers = 64
	// enough differences end the run.
	enough = 20
)

// TestRandomRequests compares answers to requests at random, the same ones in every ordinary run: what other ones find is for
// the long mode. WEIR_SEED chooses others, and WEIR_REQUESTS makes it shorter or longer.
func TestRandomRequests(t *testing.T) {
	count := usually
	if modes.IsLong() {
		count = long
	}
	count = int(number(t, "WEIR_REQUESTS", uint64(count)))
	fill(t)
	p := newPair(t)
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
	found, done := judgeAll(ctx, cancel, p, rows)
	for _, difference := range found {
		t.Error(difference)
	}
	t.Logf("%d requests compared", done)
}

// judgeAll judges rows as they come, and ends early when it has found enough.
func judgeAll(ctx context.Context, cancel context.CancelFunc, p *pair, rows <-chan row) (found []string, done int) {
	var mu sync.Mutex
	var all errgroup.Group
	for range workers {
		all.Go(func() error {
			for r := range rows {
				err := p.judge(ctx, r)
				mu.Lock()
				done++
				if err != nil && ctx.Err() == nil {
					if found = append(found, err.Error()); len(found) == enough {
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

func number(t *testing.T, name string, fallback uint64) uint64 {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return fallback
	}
	value, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return value
}

// fill makes pages longer than the corpus needs them, and the history too.
func fill(t *testing.T) {
	t.Helper()
	admin := plane.Upstream(cluster.AdminToken, agent)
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
