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

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/wait"
)

// readResult is the result of reading a writer's namespace.
type readResult struct {
	rv     uint64 // the response's revision, or 0
	state  map[string]uint64
	source string // response source
}

// readMethod is one way to read a writer's namespace.
type readMethod struct {
	name string
	read func(context.Context, *client.Client, *sequentialWriter) (readResult, error)
	want func(*sequentialWriter) map[string]uint64
}

// consistentReads are the consistent reads (no resourceVersion). Each must reflect all acknowledged writes.
var consistentReads = []readMethod{
	{"list of the namespace", listReader(namespacePath, ""), (*sequentialWriter).state},
	{"list of all namespaces", listReader(allNamespacesPath, ""), (*sequentialWriter).state},
	{"list by label", listReader(namespacePath, "labelSelector=version"), (*sequentialWriter).state},
	{"first page", listReader(namespacePath, "limit=500"), (*sequentialWriter).state},
	{"stream of the namespace", watchListReader(namespacePath, nil), (*sequentialWriter).state},
	{"stream of all namespaces", watchListReader(allNamespacesPath, nil), (*sequentialWriter).state},
	{"stream of one name", watchListReader(namespacePath, (*sequentialWriter).byName), (*sequentialWriter).lastOnly},
	{"watch without a revision", readByWatch, (*sequentialWriter).state},
}

// staleReads may return stale data. They show that the checks can fail.
var staleReads = []readMethod{{"list at any revision", listReader(namespacePath, "resourceVersion=0"), (*sequentialWriter).state}}

// readWithRetry performs the read, retrying after a 429, and also returns the number of 429s.
func (r readMethod) readWithRetry(ctx context.Context, c *client.Client, l *sequentialWriter) (got readResult, rejections int, err error) {
	for rejections < 5 {
		got, err = r.read(ctx, c, l)
		var rejected *client.StatusError
		isRejected := errors.As(err, &rejected) && rejected.Answer.Status == http.StatusTooManyRequests
		if !isRejected && (err == nil || !strings.HasPrefix(err.Error(), "429 ")) {
			return got, rejections, err
		}
		rejections++
		wait.Sleep(ctx, time.Second)
	}
	return got, rejections, err
}

func namespacePath(l *sequentialWriter) string { return l.collection() }

func allNamespacesPath(l *sequentialWriter) string { return l.kind.collectionPath("") }

func (l *sequentialWriter) byName() string {
	return "fieldSelector=" + url.QueryEscape("metadata.name="+l.last)
}

func listReader(path func(*sequentialWriter) string, query string) func(context.Context, *client.Client, *sequentialWriter) (readResult, error) {
	return func(ctx context.Context, c *client.Client, l *sequentialWriter) (readResult, error) {
		response, err := c.Send(ctx, client.Request{Path: path(l) + "?" + query})
		if err != nil {
			return readResult{source: response.Header.Get(client.AnsweredByHeader)}, err
		}
		if response.Status != http.StatusOK {
			return readResult{source: response.Header.Get(client.AnsweredByHeader)}, fmt.Errorf("%d %s", response.Status, client.Excerpt(response.Body))
		}
		list, err := client.ParseList(response.Body)
		got := readResult{list.RV(), map[string]uint64{}, response.Header.Get(client.AnsweredByHeader)}
		for _, item := range list.Items {
			object, err := client.ParseObject(item)
			if err != nil {
				return got, err
			}
			got.add(l, object)
		}
		return got, err
	}
}

// add records an object if it belongs to the writer's namespace.
func (s *readResult) add(l *sequentialWriter, object client.Object) {
	if object.Metadata.Namespace == l.ns {
		s.state[object.Metadata.Name] = object.RV()
	}
}

// eventTimeout is the timeout for an expected event.
const eventTimeout = 30 * time.Second

// eventBufferSize is the event buffer size of a stream. It exceeds a writer's object count.
const eventBufferSize = 64

// initialEvents is the query of a WatchList.
const initialEvents = "?watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"

func watchListReader(path func(*sequentialWriter) string, selector func(*sequentialWriter) string) func(context.Context, *client.Client, *sequentialWriter) (readResult, error) {
	return func(ctx context.Context, c *client.Client, l *sequentialWriter) (readResult, error) {
		query := initialEvents
		if selector != nil {
			query += "&" + selector(l)
		}
		stream, err := c.WatchBuffered(ctx, path(l)+query, eventBufferSize)
		if err != nil {
			return readResult{}, err
		}
		defer stream.Close()
		got := readResult{0, map[string]uint64{}, stream.Header.Get(client.AnsweredByHeader)}
		for {
			event, err := stream.Next(eventTimeout)
			if err != nil {
				return got, err
			}
			object := event.Meta()
			switch {
			case event.Type == "ADDED":
				got.add(l, object)
			case event.Type == "BOOKMARK" && object.EndsInitialEvents():
				got.rv = object.RV()
				return got, nil
			default:
				return got, fmt.Errorf("among the initial events: %s", event.Line)
			}
		}
	}
}

// readByWatch opens a watch without an initial-events-end bookmark, and reads one event per expected object.
func readByWatch(ctx context.Context, c *client.Client, l *sequentialWriter) (readResult, error) {
	stream, err := c.WatchBuffered(ctx, l.collection()+"?watch=1", eventBufferSize)
	if err != nil {
		return readResult{}, err
	}
	defer stream.Close()
	got := readResult{0, map[string]uint64{}, stream.Header.Get(client.AnsweredByHeader)}
	for range l.objects {
		event, err := stream.Next(eventTimeout)
		if err != nil {
			return got, err
		}
		if event.Type != "ADDED" {
			return got, fmt.Errorf("among the initial events: %s", event.Line)
		}
		got.add(l, event.Meta())
	}
	return got, nil
}
