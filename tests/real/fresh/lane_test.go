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

	"weir.dev/tests/real/client"
)

// lane is a namespace with a single sequential writer, so its expected contents are always known.
type lane struct {
	kind     kind
	space    string
	upstream *client.Client
	random   *rand.Rand

	held   map[string]uint64 // name to revision
	last   string            // the name last created, updated or deleted
	newest uint64            // lower bound for responses; the previous value plus one if a deletion returned no revision
	writes int
}

// mostNames limits a lane's objects. The tests check freshness, so responses can be small.
const mostNames = 12

func newLane(t testing.TB, k kind, random *rand.Rand) *lane {
	return &lane{kind: k, space: namespace(t, k.plural), upstream: direct(t), random: random, held: map[string]uint64{}}
}

func (l *lane) collection() string { return l.kind.in(l.space) }

// step makes one write and returns when upstream has acknowledged it.
func (l *lane) step(ctx context.Context) error {
	l.writes++
	names := slices.Sorted(maps.Keys(l.held))
	switch dice := l.random.IntN(10); {
	case len(names) == 0 || dice < 4 && len(names) < mostNames:
		l.last = fmt.Sprintf("n-%d", l.writes)
		return l.put(ctx, http.MethodPost, l.collection())
	case dice < 7:
		l.last = names[l.random.IntN(len(names))]
		return l.put(ctx, http.MethodPatch, l.collection()+"/"+l.last)
	default:
		l.last = names[l.random.IntN(len(names))]
		return l.take(ctx)
	}
}

func (l *lane) put(ctx context.Context, method, path string) error {
	rv, err := write(ctx, l.upstream, method, path, l.kind.object(l.last, l.writes))
	l.held[l.last], l.newest = rv, rv
	return err
}

func (l *lane) take(ctx context.Context) error {
	rv, err := write(ctx, l.upstream, http.MethodDelete, l.collection()+"/"+l.last, nil)
	delete(l.held, l.last)
	l.newest = max(rv, l.newest+1)
	return err
}

// state returns the expected contents of the lane.
func (l *lane) state() map[string]uint64 { return l.held }

// lastOnly returns the expected result of selecting the name written last.
func (l *lane) lastOnly() map[string]uint64 {
	if rv, held := l.held[l.last]; held {
		return map[string]uint64{l.last: rv}
	}
	return nil
}

// judge checks a response's revision and contents.
func (l *lane) judge(got shown, want map[string]uint64) error {
	if got.rv != 0 && got.rv < l.newest {
		return fmt.Errorf("it is at %d, and %d was acknowledged", got.rv, l.newest)
	}
	if !maps.Equal(got.held, want) {
		return fmt.Errorf("it holds %v, and must hold %v (last written: %s)", got.held, want, l.last)
	}
	return nil
}
