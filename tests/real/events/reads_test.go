// Comparing lists and watches in either encoding.

package events

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/compare"
	"weir.dev/tests/real/internal/wait"
)

// expectSameList compares the bytes of a list from the apiserver and from each mirror, and returns the apiserver's. Only the
// revision may differ, unless the list is exact.
func expectSameList(t *testing.T, direct *client.Client, weirs []*client.Client, f form, path string) []byte {
	t.Helper()
	comparable := func(r client.Response) []byte {
		if strings.Contains(path, "resourceVersionMatch=Exact") {
			return r.Body
		}
		return compare.MaskList(r.Header.Get("Content-Type"), r.Body)
	}
	want := direct.WithAccept(f.accept).Get(t, path)
	for _, weir := range weirs {
		got := weir.WithAccept(f.accept).Get(t, path)
		expectMirror(t, weir, path, got.Header)
		if !bytes.Equal(comparable(got), comparable(want)) {
			t.Errorf("%s: %s as %s:\n%q\nwant\n%q", weir.Endpoint.Name, path, f.accept, client.Excerpt(got.Body), client.Excerpt(want.Body))
		}
	}
	return want.Body
}

func countItems(t *testing.T, f form, body []byte) int {
	t.Helper()
	if f.accept == client.Protobuf {
		list, err := client.ParseProtobufList(body)
		must(t, err)
		return len(list.Items)
	}
	list, err := client.ParseList(body)
	must(t, err)
	return len(list.Items)
}

// change is one event of a watch.
type change struct {
	kind     string
	revision uint64
	bytes    string
}

// watch is open until its test ends, or for watchTimeout.
type watch struct {
	form
	server, path string
	header       http.Header
	body         *bufio.Reader
}

// watchTimeout ends the wait for a missing event. It exceeds the Events' time to live.
const watchTimeout = 4 * wait.Timeout

func openWatch(t *testing.T, c *client.Client, f form, path string) *watch {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), watchTimeout)
	t.Cleanup(cancel)
	response, err := c.WithAccept(f.accept).Open(ctx, client.Request{Path: path})
	must(t, err)
	t.Cleanup(func() { response.Body.Close() })
	if response.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s: %s", c.Endpoint.Name, path, response.Status)
	}
	return &watch{f, c.Endpoint.Name, path, response.Header, bufio.NewReader(response.Body)}
}

func openMirroredWatch(t *testing.T, weir *client.Client, f form, path string) *watch {
	t.Helper()
	w := openWatch(t, weir, f, path)
	expectMirror(t, weir, path, w.header)
	return w
}

func (w *watch) read() (change, error) {
	if w.accept == client.Protobuf {
		frame, err := client.ReadFrame(w.body)
		if err != nil {
			return change{}, err
		}
		object, err := frame.Meta()
		return change{frame.Type, client.RV(object.ResourceVersion), string(frame.Bytes)}, err
	}
	line, err := w.body.ReadBytes('\n')
	if err != nil {
		return change{}, err
	}
	var event client.Event
	err = json.Unmarshal(line, &event)
	return change{event.Type, event.Meta().RV(), string(line)}, err
}

// takeUntil returns the changes up to and with the first for which isLast holds.
func (w *watch) takeUntil(t *testing.T, isLast func(change) bool) (changes []change) {
	t.Helper()
	for {
		next, err := w.read()
		if err != nil || next.kind == "ERROR" {
			t.Fatalf("%s: %s as %s, after %d changes: %v %q", w.server, w.path, w.accept, len(changes), err, next.bytes)
		}
		if changes = append(changes, next); isLast(next) {
			return changes
		}
	}
}

// takeDeletions reads until so many objects have been deleted after a revision.
func (w *watch) takeDeletions(t *testing.T, count int, after uint64) []change {
	t.Helper()
	return w.takeUntil(t, func(c change) bool {
		if c.kind == "DELETED" && c.revision > after {
			count--
		}
		return count == 0
	})
}

// expect fails unless the next changes have these bytes.
func (w *watch) expect(t *testing.T, changes []change) {
	t.Helper()
	for n, want := range changes {
		if got, err := w.read(); err != nil || got != want {
			t.Fatalf("%s: %s as %s, change %d of %d: %v\n%q\nwant\n%q", w.server, w.path, w.accept, n+1, len(changes), err, got.bytes, want.bytes)
		}
	}
}

func admins(t *testing.T, endpoints []client.Endpoint) (clients []*client.Client) {
	for _, endpoint := range endpoints {
		clients = append(clients, admin(t, endpoint))
	}
	return clients
}
