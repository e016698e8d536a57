// Buffering and comparing open watches.

package corpus

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/compare"
	"weir.dev/tests/real/wait"
)

// watchReader buffers the body of a watch.
type watchReader struct {
	header http.Header
	status int

	mu    sync.Mutex
	body  []byte
	last  time.Time
	ended bool
}

func (s *streamTest) read(ctx context.Context, endpoint client.Endpoint, r row) (*watchReader, error) {
	c, err := s.pair.client(endpoint, r.auth)
	if err != nil {
		return nil, err
	}
	response, err := c.Open(ctx, client.Request{Path: r.path, Header: r.header})
	if err != nil {
		return nil, fmt.Errorf("%s: %s: %w", endpoint.Name, r, err)
	}
	kept := &watchReader{header: response.Header, status: response.StatusCode, last: time.Now()}
	go func() {
		defer response.Body.Close()
		part := make([]byte, 64<<10)
		for {
			n, err := response.Body.Read(part)
			kept.add(part[:n], err != nil && ctx.Err() == nil)
			if err != nil {
				return
			}
		}
	}()
	return kept, nil
}

func (r *watchReader) add(part []byte, ended bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.body, r.last, r.ended = append(r.body, part...), time.Now(), ended
}

func (r *watchReader) isIdle() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ended || time.Since(r.last) > idleDuration
}

func (r *watchReader) events() []string { return r.normalized().Events }

// columns matches a Table's column definitions. kube-apiserver sends them in a watch's first event, and again
// in later events whose encoding it reuses from another watch.
var columns = regexp.MustCompile(`"columnDefinitions":\[.*?\],"rows":`)

func (r *watchReader) normalized() compare.Normalized {
	normal := compare.Normalize(r.response(), 0)
	for i := 1; i < len(normal.Events); i++ {
		normal.Events[i] = columns.ReplaceAllString(normal.Events[i], `"columnDefinitions":null,"rows":`)
	}
	return normal
}

func (r *watchReader) response() compare.Response {
	r.mu.Lock()
	defer r.mu.Unlock()
	return compare.Response{Status: r.status, Header: r.header, Body: bytes.Clone(r.body), IsStream: true, Ended: r.ended}
}

// compare waits up to settleTimeout until both streams are idle and equal.
func (o *watchPair) compare() error {
	return wait.Within(settleTimeout, func() error {
		if !o.want.isIdle() || !o.got.isIdle() {
			return fmt.Errorf("%s: the watch never becomes idle", o.row)
		}
		want, got := o.want.normalized(), o.got.normalized()
		if o.hasInitialEvents {
			var err error
			if want.Events, err = finalState(want.Events); err == nil {
				got.Events, err = finalState(got.Events)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", o.row, err)
			}
		}
		if problems := compare.Differences(want, got); len(problems) > 0 {
			return fmt.Errorf("%s (%s)\n%s", o.row, o.got.header.Get(client.AnsweredByHeader), strings.Join(problems, "\n"))
		}
		if o.isWronglyForwarded() {
			return fmt.Errorf("%s: answered by %q", o.row, o.got.header.Get(client.AnsweredByHeader))
		}
		return nil
	})
}

// isWronglyForwarded reports whether weir forwarded a watch that a mirror had to serve.
func (o *watchPair) isWronglyForwarded() bool {
	if plane.Weir.Plain || client.FromMirror(o.got.header) {
		return false
	}
	kind, isKnown := compare.KindOf(o.want.response())
	return isKnown && projectionOfKind(kind).hasMirror(compare.Request{Path: o.row.path})
}

// finalState returns a client's final state after the events. It fails if an existing object is added, or a missing
// one is modified or deleted.
func finalState(events []string) ([]string, error) {
	objects := map[string]string{}
	var order []string
	for _, text := range events {
		var event struct {
			Type   string
			Object json.RawMessage
		}
		if err := json.Unmarshal([]byte(text), &event); err != nil {
			return nil, err
		}
		object, err := client.ParseObject(event.Object)
		if err != nil {
			return nil, err
		}
		key := object.Metadata.Namespace + "/" + object.Metadata.Name
		_, exists := objects[key]
		if event.Type != "BOOKMARK" && (event.Type == "ADDED") == exists {
			return nil, fmt.Errorf("%s of %s, which exists: %v", event.Type, key, exists)
		}
		switch event.Type {
		case "ADDED", "MODIFIED":
			objects[key] = string(event.Object)
		case "DELETED":
			delete(objects, key)
		default:
			order = append(order, text)
		}
	}
	for key, object := range objects {
		order = append(order, key+" "+object)
	}
	slices.Sort(order)
	return order, nil
}
