// A client that keeps a watch open.

package faults

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/record"
	"weir.dev/tests/real/wait"
)

// watcher is a client that keeps one watch open. When the stream breaks it resumes from the last revision
// received, on its home proxy or, if that is unreachable, on another. It relists only after a 410.
type watcher struct {
	form
	home    int
	clients []*client.Client // one for each proxy
	truth   *record.History
	told    func(client.Event) // if set: called for each live event
	returns bool               // returns to its home proxy after a while on another

	mu       sync.Mutex
	pending  []part
	seen     seen
	position uint64 // revision checked so far
	faults   []string
}

// part is received data that has not been checked yet: a list, a set of initial events, or live events.
type part struct {
	list    *client.List
	initial bool
	events  []client.Event
}

// seen holds a watcher's statistics.
type seen struct {
	Streams, Broken, Relists, Refused, Delivered int
	Proxy                                        int    // proxy of the current stream
	At                                           uint64 // last revision received
	Last                                         time.Time
	Latest                                       error // why the last stream ended, or an attempt failed
}

func (f form) watcher(number, home int, endpoints []client.Endpoint, truth *record.History) *watcher {
	w := &watcher{form: f, home: home, truth: truth}
	for _, endpoint := range endpoints {
		w.clients = append(w.clients, client.New(endpoint, cluster.AdminToken, fmt.Sprintf("faults-watcher-%d/%s", number, f.kind.plural)))
	}
	return w
}

func (w *watcher) String() string {
	return fmt.Sprintf("%s of %s in %q at proxy %d, watchList=%v", w.name, w.kind.plural, w.space, w.home, w.watchList)
}

// errExpired marks a 410, after which the client must relist.
var errExpired = errors.New("expired")

const (
	// retry is the backoff after a failed attempt.
	retry = 50 * time.Millisecond
	// reach is the timeout for the response headers.
	reach = 15 * time.Second
	// visit is how long a returning watcher stays on a proxy other than its home.
	visit = 5 * time.Second
	// A slow reader alternates between reading for burst and pausing for rest.
	burst = time.Second
	rest  = 2 * time.Second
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
			begun, err = w.begin(ctx, proxy)
		}
		if errors.Is(err, errExpired) {
			w.note(func(s *seen) { s.Relists++ })
			begun = false
		}
		w.note(func(s *seen) { s.Latest = err })
		if unreachable(err) {
			attempt++
			wait.Sleep(ctx, retry)
		} else {
			attempt = w.home
		}
	}
}

// unreachable reports whether an attempt failed before a stream opened, other than with a 410.
func unreachable(err error) bool {
	return err != nil && !errors.As(err, new(broken)) && !errors.Is(err, errExpired)
}

// broken wraps the error that ended an open stream.
type broken struct{ error }

// begin loads the initial state. After a list it returns; with a streaming list it keeps reading the watch.
func (w *watcher) begin(ctx context.Context, proxy int) (bool, error) {
	at := w.snapshot().At
	if w.watchList {
		path := w.path("watch=1&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=%d", at)
		return w.stream(ctx, proxy, path, true)
	}
	answer, err := w.clients[proxy].Send(ctx, client.Request{Path: w.path("resourceVersion=%d", at)})
	if err != nil {
		return false, err
	}
	if answer.Status != http.StatusOK {
		return false, w.refusal(&client.StatusError{Answer: answer})
	}
	list, err := client.ParseList(answer.Body)
	if err != nil {
		return false, err
	}
	w.take(part{list: &list}, list.RV())
	return true, nil
}

func (w *watcher) follow(ctx context.Context, proxy int) error {
	_, err := w.stream(ctx, proxy, w.path("watch=1&allowWatchBookmarks=true&resourceVersion=%d", w.snapshot().At), false)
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
	timer := time.AfterFunc(reach, cancel)
	stream, err := w.clients[proxy].WatchBuffered(head, path, ahead)
	timer.Stop()
	if err != nil {
		return !initial, w.refusal(err)
	}
	defer stream.Close()
	w.note(func(s *seen) { s.Streams, s.Proxy = s.Streams+1, proxy })
	return w.read(ctx, stream, initial)
}

func (w *watcher) read(ctx context.Context, stream *client.Stream, initial bool) (bool, error) {
	var state []client.Event
	opened := time.Now()
	resting := opened.Add(burst)
	for {
		if w.returns && !initial && time.Since(opened) > visit && w.snapshot().Proxy != w.home {
			return true, broken{errors.New("went home")}
		}
		event, err := stream.Next(time.Second)
		if errors.Is(err, client.ErrNoEvent) && ctx.Err() == nil {
			continue
		}
		if err != nil {
			if ctx.Err() == nil {
				w.note(func(s *seen) { s.Broken++ })
			}
			return !initial, broken{err}
		}
		if event.Type == "ERROR" {
			return !initial, w.ended(event)
		}
		if initial {
			state = append(state, event)
			if event.Type == "BOOKMARK" && event.Meta().EndsInitialEvents() {
				w.take(part{initial: true, events: state}, event.Meta().RV())
				initial = false
			}
			continue
		}
		w.take(part{events: []client.Event{event}}, event.Meta().RV())
		if w.told != nil {
			w.told(event)
		}
		if w.slow && time.Now().After(resting) {
			wait.Sleep(ctx, rest)
			resting = time.Now().Add(burst)
		}
	}
}

// ended converts a stream's final ERROR event to an error.
func (w *watcher) ended(event client.Event) error {
	status := event.Status()
	if status.Code == http.StatusGone {
		return fmt.Errorf("%w: %s", errExpired, status.Message)
	}
	w.note(func(s *seen) { s.Broken++ })
	return broken{fmt.Errorf("the stream ended with %d %s", status.Code, status.Message)}
}

func (w *watcher) refusal(err error) error {
	var refused *client.StatusError
	if !errors.As(err, &refused) {
		return err
	}
	if refused.Answer.Status == http.StatusGone {
		return fmt.Errorf("%w: %s", errExpired, client.Excerpt(refused.Answer.Body))
	}
	w.note(func(s *seen) { s.Refused++ })
	return err
}

func (w *watcher) note(change func(*seen)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change(&w.seen)
}

func (w *watcher) snapshot() seen {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.seen
}

func (w *watcher) take(p part, at uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seen.At, w.seen.Last = at, time.Now()
	w.seen.Delivered += len(p.events)
	if last := len(w.pending) - 1; last >= 0 && p.list == nil && !p.initial && w.pending[last].list == nil && !w.pending[last].initial {
		w.pending[last].events = append(w.pending[last].events, p.events...)
		return
	}
	w.pending = append(w.pending, p)
}
