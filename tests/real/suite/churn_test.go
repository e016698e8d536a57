// A background write workload.

package suite

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/modes"
)

const (
	writesPerSecond = 200
	writers         = 12
	namesPerWriter  = 8 // writers use disjoint names, so each knows which of its objects exist
	// minChurnWrites is the minimum number of writes. A slow machine runs longer to reach it.
	minChurnWrites = 1_000
)

// churn creates, updates and deletes objects of both kinds in an informer group's namespaces at a steady rate.
type churn struct {
	group  *informerGroup
	seed   uint64
	writes atomic.Int64
}

func newChurn(t testing.TB, w *informerGroup) *churn {
	return &churn{group: w, seed: modes.Seed()}
}

// duration returns the minimum duration of the writes.
func (c *churn) duration() time.Duration {
	return modes.Pick(10*time.Second, time.Minute)
}

func (c *churn) labels(round int64) string {
	return fmt.Sprintf(`"wave":%q,"round":"r%d"`, c.group.label, round)
}

// prepare makes an object of each kind in each namespace and returns the revisions that a mirror must have reached.
func (c *churn) prepare(t testing.TB, upstream *client.Client) map[resource]uint64 {
	t.Helper()
	return c.createInAllNamespaces(t, upstream, "first")
}

// run writes until the duration has elapsed and minChurnWrites writes are done. It returns the writes per second.
func (c *churn) run(t testing.TB, upstream *client.Client) float64 {
	t.Helper()
	startTime := time.Now()
	iterations := make(chan int64)
	go func() {
		defer close(iterations)
		ticker := time.NewTicker(time.Second / writesPerSecond)
		defer ticker.Stop()
		for round := int64(1); round <= minChurnWrites || time.Since(startTime) < c.duration(); round++ {
			select {
			case <-ticker.C:
			case <-t.Context().Done():
				return
			}
			iterations <- round
		}
	}()
	var group sync.WaitGroup
	for writer := range writers {
		group.Go(func() {
			own := churnWriter{churn: c, upstream: upstream, random: rand.New(rand.NewPCG(c.seed, uint64(writer))), exists: map[string]bool{}}
			for round := range iterations {
				if err := own.write(t.Context(), writer, round); err != nil {
					t.Error(err)
				}
			}
		})
	}
	group.Wait()
	return float64(c.writes.Load()) / time.Since(startTime).Seconds()
}

// churnWriter is the state of one writer.
type churnWriter struct {
	*churn
	upstream *client.Client
	random   *rand.Rand
	exists   map[string]bool // by path
}

// write picks a random object and creates it if it is missing. Otherwise it updates (80%) or deletes it.
func (w churnWriter) write(ctx context.Context, writer int, round int64) error {
	k := testResources[w.random.IntN(len(testResources))]
	collection := k.collectionPath(w.group.namespaces[w.random.IntN(len(w.group.namespaces))])
	name := fmt.Sprintf("c-%d-%d", writer, w.random.IntN(namesPerWriter))
	path := collection + "/" + name
	object := k.object(name, w.labels(round))
	var err error
	switch {
	case !w.exists[path]:
		_, err = w.upstream.Write(ctx, http.MethodPost, collection, object)
		w.exists[path] = true
	case w.random.IntN(5) == 0:
		_, err = w.upstream.Write(ctx, http.MethodDelete, path, nil)
		w.exists[path] = false
	default:
		_, err = w.upstream.Write(ctx, http.MethodPatch, path, object)
	}
	w.writes.Add(1)
	return err
}

// finish creates a final object of each kind in every namespace and returns each kind's last revision.
func (c *churn) finish(t testing.TB, upstream *client.Client) map[resource]uint64 {
	t.Helper()
	return c.createInAllNamespaces(t, upstream, "last")
}

func (c *churn) createInAllNamespaces(t testing.TB, upstream *client.Client, name string) map[resource]uint64 {
	t.Helper()
	last := map[resource]uint64{}
	for _, k := range testResources {
		for _, ns := range c.group.namespaces {
			last[k] = write(t, upstream, http.MethodPost, k.collectionPath(ns), k.object(name, c.labels(0)))
		}
	}
	return last
}
