package outages

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"weir.dev/tests/real/internal/client"
)

// source is the first word of the Weir-Answered-By header.
type source string

const (
	mirror source = "mirror"
	passed source = "passed"
)

func (want source) checkHeader(header http.Header) error {
	value := header.Get(client.AnsweredByHeader)
	if got, _, _ := strings.Cut(value, ";"); source(got) != want {
		return fmt.Errorf("answered by %q, want %q", value, want)
	}
	return nil
}

// The queries of the tests' reads.
const (
	consistent = ""
	cached     = "?resourceVersion=0"
	watching   = "?watch=true&resourceVersion=0"
)

// halfOfTheObjects is a parameter that the apiserver ignores, so weir must never pass it through.
var halfOfTheObjects = "&shardSelector=" + url.QueryEscape("shardRange(object.metadata.uid,'0x0000000000000000','0x8000000000000000')")

// listing is a successful response to a list request.
type listing struct {
	client.List
	header http.Header
	names  []string
}

// statusError is a response other than 200.
type statusError struct{ client.Response }

func (r statusError) Error() string {
	return fmt.Sprintf("status %d, answered by %q: %s", r.Status, r.Header.Get(client.AnsweredByHeader), client.Excerpt(r.Body))
}

// get sends a request that must be answered with 200.
func get(ctx context.Context, c *client.Client, path string) (client.Response, error) {
	response, err := c.Send(ctx, client.Request{Path: path})
	if err == nil && response.Status != http.StatusOK {
		err = statusError{response}
	}
	return response, err
}

func list(ctx context.Context, c *client.Client, path string) (listing, error) {
	response, err := get(ctx, c, path)
	if err != nil {
		return listing{}, err
	}
	result := listing{header: response.Header}
	if result.List, err = client.ParseList(response.Body); err != nil {
		return listing{}, err
	}
	for _, item := range result.Items {
		object, err := client.ParseObject(item)
		if err != nil {
			return listing{}, err
		}
		result.names = append(result.names, object.Metadata.Name)
	}
	return result, nil
}

// expectList checks that a list comes from the source and holds the named objects.
func (r *fixture) expectList(w *weir, path string, from source, names ...string) error {
	result, err := list(r.t.Context(), w.client, path)
	if err != nil {
		return err
	}
	for _, name := range names {
		if !slices.Contains(result.names, name) {
			return fmt.Errorf("the list, answered by %q, lacks %q", result.header.Get(client.AnsweredByHeader), name)
		}
	}
	return from.checkHeader(result.header)
}

// openWatch gives up if the response headers take longer than waitTimeout.
func openWatch(ctx context.Context, c *client.Client, path string) (*client.Stream, error) {
	ctx, cancel := context.WithCancel(ctx)
	timeout := time.AfterFunc(waitTimeout, cancel)
	defer timeout.Stop()
	stream, err := c.Watch(ctx, path)
	if refused := new(client.StatusError); errors.As(err, &refused) {
		return nil, statusError{refused.Answer}
	}
	return stream, err
}

// watchFrom opens a watch that the source must answer.
func watchFrom(ctx context.Context, c *client.Client, path string, from source) (*client.Stream, error) {
	stream, err := openWatch(ctx, c, path)
	if err != nil {
		return nil, err
	}
	if err := from.checkHeader(stream.Header); err != nil {
		stream.Close()
		return nil, err
	}
	return stream, nil
}

// watches are the open watches of one weir.
type watches map[resource]*client.Stream

// watchAll opens a watch of each resource at each weir. The source must answer the first request.
func (r *fixture) watchAll(from source, resources ...resource) map[*weir]watches {
	r.t.Helper()
	return collect(r, fmt.Sprintf("a watch is answered by %q", from), func(w *weir) (watches, error) {
		var mu sync.Mutex
		open := watches{}
		return open, forAll(resources, func(res resource) error {
			stream, err := watchFrom(r.t.Context(), w.client, res.path()+watching, from)
			mu.Lock()
			defer mu.Unlock()
			open[res] = stream
			return err
		})
	})
}

// readUntil reads a watch up to the next event of the named object, and returns all events read.
func readUntil(stream *client.Stream, name string) ([]client.Event, error) {
	var events []client.Event
	deadline := time.Now().Add(waitTimeout)
	for {
		event, err := stream.Next(time.Until(deadline))
		switch {
		case errors.Is(err, io.EOF):
			return nil, fmt.Errorf("the watch ended before the event of %q: %w", name, err)
		case err != nil:
			return nil, fmt.Errorf("waiting for the event of %q: %w", name, err)
		case event.Type == "ERROR":
			return nil, fmt.Errorf("the watch failed: %s", client.Excerpt(event.Object))
		}
		events = append(events, event)
		if event.Meta().Metadata.Name == name {
			return events, nil
		}
	}
}

func delivers(stream *client.Stream, name string) error {
	_, err := readUntil(stream, name)
	return err
}

// endsCleanly checks that the server ends a watch without an error, so that its client resumes and does not list again.
func endsCleanly(stream *client.Stream) error {
	events, err := stream.ReadAll(waitTimeout)
	if errors.Is(err, client.ErrNoEvent) {
		return fmt.Errorf("the watch is still open after %s", waitTimeout)
	}
	for _, event := range events {
		if event.Type == "ERROR" {
			return fmt.Errorf("the watch failed: %s", client.Excerpt(event.Object))
		}
	}
	return err
}

// isThrottled checks that a request failed with 429 and Retry-After.
func isThrottled(err error) error {
	var refused statusError
	switch {
	case err == nil:
		return errors.New("status 200, want 429")
	case !errors.As(err, &refused) || refused.Status != http.StatusTooManyRequests:
		return fmt.Errorf("want 429: %w", err)
	case refused.Header.Get("Retry-After") == "":
		return errors.New("429 without Retry-After")
	}
	return nil
}
