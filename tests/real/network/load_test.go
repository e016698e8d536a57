// The writers and readers that run through a fault.

package network

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/wait"
)

const (
	// mirroredAgent is the user agent of the requests that the apiserver must not see.
	mirroredAgent   = "weir-suite/mirrored"
	consistentAgent = "weir-suite/consistent"

	cachedInterval     = 500 * time.Millisecond
	consistentInterval = 2 * time.Second

	// maxBehind is the number of writes to the busy resource that a current client may lack. A client behind a slow
	// link also gets events, but it never comes this close again.
	maxBehind = 2 * busyRate
)

type load struct {
	busy, quiet *collection
	informers   []*informer
	pollers     []*poller

	cancel  context.CancelFunc
	running sync.WaitGroup
}

// newLoad starts the histories. They must begin before weir's mirrors do.
func newLoad(t *testing.T) *load {
	return &load{busy: newCollection(t, busyResource), quiet: newCollection(t, quietResource)}
}

func (l *load) collections() []*collection { return []*collection{l.busy, l.quiet} }

func (l *load) startInformers(t *testing.T, d *deployment) {
	for _, proxy := range d.Proxies {
		for _, c := range l.collections() {
			l.informers = append(l.informers, startInformer(t, proxy, c))
		}
	}
}

// writeAll changes every busy object, so that each shard sends events.
func (l *load) writeAll(ctx context.Context) error {
	for range objects {
		if err := l.busy.write(ctx); err != nil {
			return err
		}
	}
	return wait.Within(wait.Timeout, func() error { return l.reached(l.busy, l.busy.latest()) })
}

// start starts the pollers and the busy resource's writer.
func (l *load) start(t *testing.T, d *deployment) {
	var ctx context.Context
	ctx, l.cancel = context.WithCancel(t.Context())
	t.Cleanup(l.stop)
	l.every(ctx, time.Second/busyRate, func() {
		if err := l.busy.write(t.Context()); err != nil {
			t.Error(err)
		}
	})
	for _, proxy := range d.Proxies {
		for _, c := range l.collections() {
			for isConsistent, interval := range map[bool]time.Duration{false: cachedInterval, true: consistentInterval} {
				p := newPoller(t, proxy, c, isConsistent)
				l.pollers = append(l.pollers, p)
				// A list that hangs does not hold up the next.
				l.every(ctx, interval, func() { l.running.Go(func() { p.poll(t.Context()) }) })
			}
		}
	}
}

func (l *load) every(ctx context.Context, interval time.Duration, step func()) {
	l.running.Go(func() {
		for due := time.Now(); ctx.Err() == nil; wait.Sleep(ctx, time.Until(due)) {
			step()
			due = due.Add(interval)
		}
	})
}

// stop waits for the requests in flight.
func (l *load) stop() {
	l.cancel()
	l.running.Wait()
}

// reached returns nil if a collection's informers, and its lists with resourceVersion=0, have reached a revision.
func (l *load) reached(c *collection, rv uint64) (err error) {
	for _, i := range l.informers {
		if i.collection == c {
			err = errors.Join(err, i.reached(rv))
		}
	}
	for _, p := range l.pollers {
		if p.collection == c && !p.isConsistent {
			err = errors.Join(err, p.reached(rv))
		}
	}
	return err
}

// expectCurrent changes the quiet resource, and waits until the clients keep up with both resources.
func (l *load) expectCurrent(t *testing.T, phase string) {
	t.Helper()
	must(t, l.quiet.write(t.Context()))
	first := l.busy.latest()
	err := wait.Within(wait.Timeout, func() error {
		writes := l.busy.written()
		recent := max(first, writes[len(writes)-1-maxBehind].rv)
		return errors.Join(l.reached(l.busy, recent), l.reached(l.quiet, l.quiet.latest()))
	})
	if err != nil {
		t.Errorf("%s, the clients stay behind:\n%v", phase, err)
	}
}

// verify stops the load, and checks all responses against the histories.
func (l *load) verify(t *testing.T) {
	l.stop()
	// A last write takes each history beyond the revisions of all lists.
	for _, c := range l.collections() {
		must(t, c.write(t.Context()))
		must(t, c.history.Await(c.latest(), wait.Timeout))
	}
	for _, i := range l.informers {
		i.verify(t)
	}
	for _, p := range l.pollers {
		p.verify(t)
	}
}
