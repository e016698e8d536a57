// The types of consistent read.

package fresh

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/wait"
)

// shown is the result of reading a lane.
type shown struct {
	rv   uint64 // the response's revision, or 0
	held map[string]uint64
	by   string // response source
}

// reading is one way to read a lane.
type reading struct {
	name string
	read func(context.Context, *client.Client, *lane) (shown, error)
	want func(*lane) map[string]uint64
}

// readings are the consistent reads (no resourceVersion). Each must reflect all acknowledged writes.
var readings = []reading{
	{"list of the namespace", listed(inLane, ""), (*lane).state},
	{"list of all namespaces", listed(everywhere, ""), (*lane).state},
	{"list by label", listed(inLane, "labelSelector=version"), (*lane).state},
	{"first page", listed(inLane, "limit=500"), (*lane).state},
	{"stream of the namespace", streamed(inLane, nil), (*lane).state},
	{"stream of all namespaces", streamed(everywhere, nil), (*lane).state},
	{"stream of one name", streamed(inLane, (*lane).byName), (*lane).lastOnly},
	{"watch without a revision", watched, (*lane).state},
}

// staleReadings may return stale data. They show that the checks can fail.
var staleReadings = []reading{{"list at any revision", listed(inLane, "resourceVersion=0"), (*lane).state}}

// again performs the read, retrying after a 429, and also returns the number of 429s.
func (r reading) again(ctx context.Context, c *client.Client, l *lane) (got shown, refusals int, err error) {
	for refusals < 5 {
		got, err = r.read(ctx, c, l)
		var refused *client.StatusError
		isRefused := errors.As(err, &refused) && refused.Answer.Status == http.StatusTooManyRequests
		if !isRefused && (err == nil || !strings.HasPrefix(err.Error(), "429 ")) {
			return got, refusals, err
		}
		refusals++
		wait.Sleep(ctx, time.Second)
	}
	return got, refusals, err
}

func inLane(l *lane) string { return l.collection() }

func everywhere(l *lane) string { return l.kind.in("") }

func (l *lane) byName() string { return "fieldSelector=" + url.QueryEscape("metadata.name="+l.last) }

func listed(path func(*lane) string, query string) func(context.Context, *client.Client, *lane) (shown, error) {
	return func(ctx context.Context, c *client.Client, l *lane) (shown, error) {
		answer, err := c.Send(ctx, client.Request{Path: path(l) + "?" + query})
		if err != nil {
			return shown{by: answer.Header.Get(client.AnsweredByHeader)}, err
		}
		if answer.Status != http.StatusOK {
			return shown{by: answer.Header.Get(client.AnsweredByHeader)}, fmt.Errorf("%d %s", answer.Status, client.Excerpt(answer.Body))
		}
		list, err := client.ParseList(answer.Body)
		got := shown{list.RV(), map[string]uint64{}, answer.Header.Get(client.AnsweredByHeader)}
		for _, item := range list.Items {
			object, err := client.ParseObject(item)
			if err != nil {
				return got, err
			}
			got.take(l, object)
		}
		return got, err
	}
}

// take records an object if it belongs to the lane.
func (s *shown) take(l *lane, object client.Object) {
	if object.Metadata.Namespace == l.space {
		s.held[object.Metadata.Name] = object.RV()
	}
}

// streamLimit is the timeout for an expected event.
const streamLimit = 30 * time.Second

// ahead is the event buffer size of a stream. It exceeds a lane's object count.
const ahead = 64

// initialEvents is the query of a WatchList.
const initialEvents = "?watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"

func streamed(path func(*lane) string, selector func(*lane) string) func(context.Context, *client.Client, *lane) (shown, error) {
	return func(ctx context.Context, c *client.Client, l *lane) (shown, error) {
		query := initialEvents
		if selector != nil {
			query += "&" + selector(l)
		}
		stream, err := c.WatchBuffered(ctx, path(l)+query, ahead)
		if err != nil {
			return shown{}, err
		}
		defer stream.Close()
		got := shown{0, map[string]uint64{}, stream.Header.Get(client.AnsweredByHeader)}
		for {
			event, err := stream.Next(streamLimit)
			if err != nil {
				return got, err
			}
			object := event.Meta()
			switch {
			case event.Type == "ADDED":
				got.take(l, object)
			case event.Type == "BOOKMARK" && object.EndsInitialEvents():
				got.rv = object.RV()
				return got, nil
			default:
				return got, fmt.Errorf("among the initial events: %s", event.Line)
			}
		}
	}
}

// watched opens a watch without an initial-events-end bookmark, and reads one event per expected object.
func watched(ctx context.Context, c *client.Client, l *lane) (shown, error) {
	stream, err := c.WatchBuffered(ctx, l.collection()+"?watch=1", ahead)
	if err != nil {
		return shown{}, err
	}
	defer stream.Close()
	got := shown{0, map[string]uint64{}, stream.Header.Get(client.AnsweredByHeader)}
	for range l.held {
		event, err := stream.Next(streamLimit)
		if err != nil {
			return got, err
		}
		if event.Type != "ADDED" {
			return got, fmt.Errorf("among the initial events: %s", event.Line)
		}
		got.take(l, event.Meta())
	}
	return got, nil
}
