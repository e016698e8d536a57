package outages

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// informer lists and watches like client-go's reflector, but shows who answered. It resumes after a lost connection, an ended
// watch or a Retry-After, and lists again after any other failure. It has no exponential backoff, so a delay is weir's.
type informer struct {
	client   *client.Client
	resource resource

	mu       sync.Mutex
	names    map[string]bool
	position uint64      // 0 when a list is due
	lists    int         // that succeeded
	watch    http.Header // of the open watch, or nil
	failure  error       // of the latest request that failed
}

// informers are the informers of one weir.
type informers []*informer

// startInformers gives each weir a number of informers for each resource, and waits until all watch a mirror.
func (r *fixture) startInformers(count int, resources ...resource) map[*weir]informers {
	r.t.Helper()
	all := map[*weir]informers{}
	for _, w := range r.weirs {
		for _, res := range slices.Repeat(resources, count) {
			i := &informer{client: client.New(w.proxy().Endpoint(), cluster.AdminToken, w.agent()), resource: res}
			r.t.Cleanup(i.client.Close)
			r.background(i.run)
			all[w] = append(all[w], i)
		}
	}
	r.await("informers watch a mirror", waitTimeout, func(w *weir) error { return all[w].watch(mirror) })
	return all
}

func (i *informer) run(ctx context.Context) {
	for ctx.Err() == nil {
		err := i.listAndWatch(ctx)
		backoff := 500 * time.Millisecond
		i.update(func() {
			i.watch, i.failure = nil, err
			var refused statusError
			if !errors.As(err, &refused) {
				return
			}
			if seconds, err := strconv.Atoi(refused.Header.Get("Retry-After")); err == nil {
				backoff = time.Duration(seconds) * time.Second
			} else if refused.Status != http.StatusTooManyRequests {
				i.position = 0
			}
		})
		wait.Sleep(ctx, backoff)
	}
}

// listAndWatch reads position without the lock because only its goroutine writes it.
func (i *informer) listAndWatch(ctx context.Context) error {
	if i.position == 0 {
		result, err := list(ctx, i.client, i.resource.path()+cached)
		if err != nil {
			return err
		}
		i.update(func() { i.replace(result) })
	}
	query := fmt.Sprint("?watch=true&allowWatchBookmarks=true&resourceVersion=", i.position)
	stream, err := openWatch(ctx, i.client, i.resource.path()+query)
	if err != nil {
		return err
	}
	defer stream.Close()
	i.update(func() { i.watch = stream.Header })
	for {
		event, err := stream.Next(time.Hour)
		if err != nil {
			return err
		}
		if event.Type == "ERROR" {
			return statusError{client.Response{Status: event.Status().Code, Header: stream.Header, Body: event.Object}}
		}
		i.update(func() { i.apply(event) })
	}
}

func (i *informer) update(change func()) {
	i.mu.Lock()
	defer i.mu.Unlock()
	change()
}

func (i *informer) replace(result listing) {
	i.names, i.position = map[string]bool{}, result.RV()
	i.lists++
	for _, name := range result.names {
		i.names[name] = true
	}
}

func (i *informer) apply(event client.Event) {
	object := event.Meta()
	i.position = object.RV()
	switch event.Type {
	case "ADDED", "MODIFIED":
		i.names[object.Metadata.Name] = true
	case "DELETED":
		delete(i.names, object.Metadata.Name)
	}
}

// all checks a condition for each informer, under its lock, and describes the first that fails.
func (group informers) all(condition func(*informer) error) error {
	var failures []error
	for _, i := range group {
		i.update(func() {
			if err := condition(i); err != nil {
				failures = append(failures, fmt.Errorf("%s: %w (latest failure: %v)", i.resource.plural, err, i.failure))
			}
		})
	}
	if len(failures) > 0 {
		return fmt.Errorf("%d of %d informers, such as one of %w", len(failures), len(group), failures[0])
	}
	return nil
}

// watch checks that every informer has an open watch that the source answered.
func (group informers) watch(from source) error {
	return group.all(func(i *informer) error {
		if i.watch == nil {
			return errors.New("no open watch")
		}
		return from.checkHeader(i.watch)
	})
}

// contain checks that every informer has the named object.
func (group informers) contain(name string) error {
	return group.all(func(i *informer) error {
		if !i.names[name] {
			return fmt.Errorf("%q is missing", name)
		}
		return nil
	})
}

// containExactly checks that every informer has these objects and no others.
func (group informers) containExactly(names []string) error {
	return group.all(func(i *informer) error { return sameNames(slices.Collect(maps.Keys(i.names)), names) })
}

// neverRelisted checks that every informer still runs on its first list.
func (group informers) neverRelisted() error {
	return group.all(func(i *informer) error {
		if i.lists != 1 {
			return fmt.Errorf("%d lists", i.lists)
		}
		return nil
	})
}

func sameNames(got, want []string) error {
	without := func(names, others []string) []string {
		return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
	}
	missing, extra := without(want, got), without(got, want)
	if len(missing)+len(extra) > 0 {
		return fmt.Errorf("%q are missing and %q should not exist", missing, extra)
	}
	return nil
}
