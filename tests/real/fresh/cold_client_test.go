// A reflector-like client.

package fresh

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/wait"
)

// coldClient behaves like a reflector: it loads the state with a list or a streaming list, then watches, and
// honours Retry-After. It stops once it has seen the awaited object.
type coldClient struct {
	client  *client.Client
	kind    resource
	streams bool   // use a streaming list
	query   string // for the list
	await   string // name of the awaited object

	stats        *coldStats
	rv           uint64 // resume revision; 0 if it must relist
	found        bool
	hasConnected bool // its watch was open at least once
}

// coldStats holds the counters that a test's cold clients share.
type coldStats struct {
	connected, done atomic.Int64
	throttled       atomic.Int64 // 429 responses
	relists         atomic.Int64 // relists after a 410

	mu       sync.Mutex
	bySource map[string]int // count by verb and response source
}

func (c *coldStats) recordSource(description string, header http.Header) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.bySource[description+" by "+header.Get(client.AnsweredByHeader)]++
}

// run runs until the awaited object is seen.
func (n *coldClient) run(ctx context.Context) error {
	for !n.found {
		var err error
		switch {
		case n.rv != 0:
			err = n.watch(ctx, fmt.Sprintf("watch=1&allowWatchBookmarks=true&resourceVersion=%d", n.rv))
		case n.streams:
			err = n.watch(ctx, "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true")
		default:
			err = n.list(ctx)
		}
		if err != nil {
			return err
		}
	}
	n.stats.done.Add(1)
	return nil
}

// open sends a request. After a 429 it waits for Retry-After and returns a nil response.
func (n *coldClient) open(ctx context.Context, query, description string) (*http.Response, error) {
	response, err := n.client.Open(ctx, client.Request{Path: n.kind.collectionPath("") + "?" + query})
	if err != nil {
		return nil, err
	}
	if response.StatusCode == http.StatusOK {
		n.stats.recordSource(description, response.Header)
		return response, nil
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusTooManyRequests || err != nil {
		return nil, fmt.Errorf("%s: %d %s (%v)", query, response.StatusCode, client.Excerpt(body), err)
	}
	seconds, err := strconv.Atoi(response.Header.Get("Retry-After"))
	if err != nil {
		return nil, fmt.Errorf("429 without Retry-After: %w", err)
	}
	n.stats.throttled.Add(1)
	wait.Sleep(ctx, time.Duration(seconds)*time.Second)
	return nil, ctx.Err()
}

func (n *coldClient) list(ctx context.Context) error {
	response, err := n.open(ctx, n.query, "list")
	if response == nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	list, err := client.ParseList(body)
	n.rv = list.RV()
	// A client that relists late gets no event for the awaited object.
	n.found = bytes.Contains(body, []byte(`"name":"`+n.await+`"`))
	return err
}

// watch reads a stream until the server ends it or the awaited object arrives.
func (n *coldClient) watch(ctx context.Context, query string) error {
	response, err := n.open(ctx, query, "watch")
	if response == nil {
		return err
	}
	defer response.Body.Close()
	if !n.hasConnected {
		n.hasConnected = true
		n.stats.connected.Add(1)
	}
	const mostRead = 2 << 10 // small, because there are thousands of cold clients
	lines := bufio.NewReaderSize(response.Body, mostRead)
	for !n.found {
		line, err := lines.ReadBytes('\n')
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if err := n.handleEvent(line); err != nil {
			return err
		}
	}
	return nil
}

// handleEvent handles an event. A streaming list has no resume revision until initial-events-end, so one that ends
// earlier starts over.
func (n *coldClient) handleEvent(line []byte) error {
	var event client.Event
	if err := json.Unmarshal(line, &event); err != nil {
		return err
	}
	object := event.Meta()
	switch {
	case event.Type == "ERROR" && event.Status().Code == http.StatusGone:
		n.rv = 0
		n.stats.relists.Add(1)
		return nil
	case event.Type == "ERROR":
		return fmt.Errorf("unexpected watch event: %s", line)
	case n.rv != 0 || object.EndsInitialEvents():
		n.rv = object.RV()
	}
	n.found = object.Metadata.Name == n.await
	return nil
}
