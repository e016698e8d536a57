// A namespace with known contents.

package fresh

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"testing"

	"weir.dev/tests/real/internal/client"
)

// sequentialWriter is a namespace with a single sequential writer, so its expected contents are always known.
type sequentialWriter struct {
	kind     resource
	ns       string
	upstream *client.Client
	random   *rand.Rand

	objects map[string]uint64 // name to revision
	last    string            // the name last created, updated or deleted
	minRV   uint64            // lower bound for responses; the previous value plus one if a deletion returned no revision
	writes  int
}

// maxObjects limits a writer's objects. The tests check freshness, so responses can be small.
const maxObjects = 12

func newSequentialWriter(t testing.TB, k resource, random *rand.Rand) *sequentialWriter {
	return &sequentialWriter{kind: k, ns: createNamespace(t, k.plural), upstream: upstreamClient(t), random: random, objects: map[string]uint64{}}
}

func (l *sequentialWriter) collection() string { return l.kind.collectionPath(l.ns) }

// step makes one write and returns when upstream has acknowledged it.
func (l *sequentialWriter) step(ctx context.Context) error {
	l.writes++
	names := slices.Sorted(maps.Keys(l.objects))
	switch rng := l.random.IntN(10); {
	case len(names) == 0 || rng < 4 && len(names) < maxObjects:
		l.last = fmt.Sprintf("n-%d", l.writes)
		return l.put(ctx, http.MethodPost, l.collection())
	case rng < 7:
		l.last = names[l.random.IntN(len(names))]
		return l.put(ctx, http.MethodPatch, l.collection()+"/"+l.last)
	default:
		l.last = names[l.random.IntN(len(names))]
		return l.remove(ctx)
	}
}

func (l *sequentialWriter) put(ctx context.Context, method, path string) error {
	rv, err := write(ctx, l.upstream, method, path, l.kind.object(l.last, l.writes))
	l.objects[l.last], l.minRV = rv, rv
	return err
}

func (l *sequentialWriter) remove(ctx context.Context) error {
	rv, err := write(ctx, l.upstream, http.MethodDelete, l.collection()+"/"+l.last, nil)
	delete(l.objects, l.last)
	l.minRV = max(rv, l.minRV+1)
	return err
}

// state returns the expected contents of the writer's namespace.
func (l *sequentialWriter) state() map[string]uint64 { return l.objects }

// lastOnly returns the expected result of selecting the name written last.
func (l *sequentialWriter) lastOnly() map[string]uint64 {
	if rv, state := l.objects[l.last]; state {
		return map[string]uint64{l.last: rv}
	}
	return nil
}

// verify checks a response's revision and contents.
func (l *sequentialWriter) verify(got readResult, want map[string]uint64) error {
	if got.rv != 0 && got.rv < l.minRV {
		return fmt.Errorf("response is at %d, but %d was acknowledged", got.rv, l.minRV)
	}
	if !maps.Equal(got.state, want) {
		return fmt.Errorf("got %v, want %v (last written: %s)", got.state, want, l.last)
	}
	return nil
}
