// A client that keeps a watch open.

package faults

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/record"
	"weir.dev/tests/real/internal/wait"
)

// watcher is a client that keeps one watch open. When the stream breaks it resumes from the last revision
// received, on its home proxy or, if that is unreachable, on another. It relists only after a 410.
type watcher struct {
	watchSpec
	home        int
	clients     []*client.Client // one for each proxy
	history     *record.History
	onEvent     func(client.Event) // if set: called for each live event
	returnsHome bool               // returns to its home proxy after a while on another

	mu         sync.Mutex
	pending    []batch
	stats      watcherStats
	position   uint64 // revision checked so far
	violations []string
}

// batch is received data that has not been checked yet: a list, a set of initial events, or live events.
type batch struct {
	list    *client.List
	initial bool
	events  []client.Event
}

// watcherStats holds a watcher's statistics.
type watcherStats struct {
	Streams, Broken, Relists, Refused, Delivered int
	Proxy                                        int    // proxy of the current stream
	LastRV                                       uint64 // last revision received
	Last                                         time.Time
	LastErr                                      error // why the last stream ended, or an attempt failed
}

func (f watchSpec) watcher(number, home int, endpoints []client.Endpoint, history *record.History) *watcher {
	w := &watcher{watchSpec: f, home: home, history: history}
	for _, endpoint := range endpoints {
		w.clients = append(w.clients, client.New(endpoint, cluster.AdminToken, fmt.Sprintf("faults-watcher-%d/%s", number, f.kind.plural)))
	}
	return w
}

func (w *watcher) String() string {
	return fmt.Sprintf("%s of %s in %q at proxy %d, watchList=%v", w.name, w.kind.plural, w.ns, w.home, w.watchList)
}

// errExpired marks a 410, after which the client must relist.
var errExpired = errors.New("expired")

const (
	// retryInterval is the backoff after a failed attempt.
	retryInterval = 50 * time.Millisecond
	// connectTimeout is the timeout for the response headers.
	connectTimeout = 15 * time.Second
	// failoverDuration is how long a returning watcher stays on a proxy other than its home.
	failoverDuration = 5 * time.Second
	// A slow reader alternates between reading for burst and pausing for rest.
	burstDuration = time.Second
	burstPause    = 2 * time.Second
)

// run watches the collection until ctx is done.
func (w *watcher) run(ctx context.Context) {
	defer func() {
		for _, c := range w.clients {
			c.Close()
		}
	}()
	begun := false
	for attempt := w.home; ctx.Err() == nil; {
		proxy := attempt % len(w.clients)
		var err error
		if begun {
			err = w.follow(ctx, proxy)
		} else {
			begun, err = w.loadInitialState(ctx, proxy)
		}
		if errors.Is(err, errExpired) {
			w.updateStats(func(s *watcherStats) { s.Relists++ })
			begun = false
		}
		w.updateStats(func(s *watcherStats) { s.LastErr = err })
		if unreachable(err) {
			attempt++
			wait.Sleep(ctx, retryInterval)
		} else {
			attempt = w.home
		}
	}
}

// unreachable reports whether an attempt failed before a stream opened, other than with a 410.
func unreachable(err error) bool {
	return err != nil && !errors.As(err, new(brokenStreamError)) && !errors.Is(err, errExpired)
}

// brokenStreamError wraps the error that ended an open stream.
type brokenStreamError struct{ error }

// loadInitialState loads the initial state. After a list it returns; with a streaming list it keeps reading the watch.
func (w *watcher) loadInitialState(ctx context.Context, proxy int) (bool, error) {
	at := w.snapshot().LastRV
	if w.watchList {
		path := w.path("watch=1&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=%d", at)
		return w.stream(ctx, proxy, path, true)
	}
	response, err := w.clients[proxy].Send(ctx, client.Request{Path: w.path("resourceVersion=%d", at)})
	if err != nil {
		return false, err
	}
	if response.Status != http.StatusOK {
		return false, w.classifyRejection(&client.StatusError{Answer: response})
	}
	list, err := client.ParseList(response.Body)
	if err != nil {
		return false, err
	}
	w.enqueue(batch{list: &list}, list.RV())
	return true, nil
}

func (w *watcher) follow(ctx context.Context, proxy int) error {
	_, err := w.stream(ctx, proxy, w.path("watch=1&allowWatchBookmarks=true&resourceVersion=%d", w.snapshot().LastRV), false)
	return err
}

// stream reads one watch to its end and reports whether the client has a complete state. Initial events count
// only once their end bookmark has arrived.
func (w *watcher) stream(ctx context.Context, proxy int, path string, initial bool) (bool, error) {
	ahead := 1 << 12
	if w.slow {
		ahead = 1
	}
	head, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(connectTimeout, cancel)
	stream, err := w.clients[proxy].WatchBuffered(head, path, ahead)
	timer.Stop()
	if err != nil {
		return !initial, w.classifyRejection(err)
	}
	defer stream.Close()
	w.updateStats(func(s *watcherStats) { s.Streams, s.Proxy = s.Streams+1, proxy })
	return w.read(ctx, stream, initial)
}

func (w *watcher) read(ctx context.Context, stream *client.Stream, initial bool) (bool, error) {
	var state []client.Event
	opened := time.Now()
	resting := opened.Add(burstDuration)
	for {
		if w.returnsHome && !initial && time.Since(opened) > failoverDuration && w.snapshot().Proxy != w.home {
			return true, brokenStreamError{errors.New("went home")}
		}
		event, err := stream.Next(time.Second)
		if errors.Is(err, client.ErrNoEvent) && ctx.Err() == nil {
			continue
		}
		if err != nil {
			if ctx.Err() == nil {
				w.updateStats(func(s *watcherStats) { s.Broken++ })
			}
			return !initial, brokenStreamError{err}
		}
		if event.Type == "ERROR" {
			return !initial, w.errorFromEvent(event)
		}
		if initial {
			state = append(state, event)
			if event.Type == "BOOKMARK" && event.Meta().EndsInitialEvents() {
				w.enqueue(batch{initial: true, events: state}, event.Meta().RV())
				initial = false
			}
			continue
		}
		w.enqueue(batch{events: []client.Event{event}}, event.Meta().RV())
		if w.onEvent != nil {
			w.onEvent(event)
		}
		if w.slow && time.Now().After(resting) {
			wait.Sleep(ctx, burstPause)
			resting = time.Now().Add(burstDuration)
		}
	}
}

// errorFromEvent converts a stream's final ERROR event to an error.
func (w *watcher) errorFromEvent(event client.Event) error {
	status := event.Status()
	if status.Code == http.StatusGone {
		return fmt.Errorf("%w: %s", errExpired, status.Message)
	}
	w.updateStats(func(s *watcherStats) { s.Broken++ })
	return brokenStreamError{fmt.Errorf("the stream ended with %d %s", status.Code, status.Message)}
}

func (w *watcher) classifyRejection(err error) error {
	var rejected *client.StatusError
	if !errors.As(err, &rejected) {
		return err
	}
	if rejected.Answer.Status == http.StatusGone {
		return fmt.Errorf("%w: %s", errExpired, client.Excerpt(rejected.Answer.Body))
	}
	w.updateStats(func(s *watcherStats) { s.Refused++ })
	return err
}

func (w *watcher) updateStats(change func(*watcherStats)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change(&w.stats)
}

func (w *watcher) snapshot() watcherStats {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.stats
}

func (w *watcher) enqueue(p batch, at uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stats.LastRV, w.stats.Last = at, time.Now()
	w.stats.Delivered += len(p.events)
	if last := len(w.pending) - 1; last >= 0 && p.list == nil && !p.initial && w.pending[last].list == nil && !w.pending[last].initial {
		w.pending[last].events = append(w.pending[last].events, p.events...)
		return
	}
	w.pending = append(w.pending, p)
}
