// Tests of response compression.

package suite

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/modes"
)

// packed returns a request that accepts gzip.
func packed(path, accept string) client.Request {
	return client.Request{Path: path, Header: http.Header{"Accept": {accept}, "Accept-Encoding": {"gzip"}}}
}

// unpack returns the decompressed body. A gzip body must consist of exactly one member.
func unpack(t testing.TB, answer client.Response) []byte {
	t.Helper()
	if answer.Header.Get("Content-Encoding") == "" {
		return answer.Body
	}
	source := bytes.NewReader(answer.Body)
	member, err := gzip.NewReader(source)
	if err != nil {
		t.Fatal(err)
	}
	member.Multistream(false)
	plain, err := io.ReadAll(member)
	if err != nil || source.Len() != 0 {
		t.Fatalf("%v, %d bytes behind the member", err, source.Len())
	}
	return plain
}

// stuff creates ConfigMaps with size bytes of data each, and returns the last revision.
func stuff(t testing.TB, space string, objects, size int) (last uint64) {
	t.Helper()
	for i := range objects {
		text := strings.Repeat(fmt.Sprintf("%d-", i), size)[:size]
		body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"f-%d"},"data":{"k":%q}}`, i, text)
		last = write(t, direct(t, cluster.AdminToken), http.MethodPost, configMaps.in(space), body)
	}
	return last
}

// TestNG09_ListsAreCompressedWhereUpstreamCompresses compares headers and bytes of short and of long lists and objects.
func TestNG09_ListsAreCompressedWhereUpstreamCompresses(t *testing.T) {
	t.Parallel()
	whole := form{name: "JSON", list: "application/json"}
	weirs := map[form]*client.Client{whole: mirrored(t, cluster.AdminToken)}
	for _, f := range []form{messages, metaJSON} {
		weirs[f] = mirroredIn(t, f, configMaps.in(""))
	}
	long, short := namespace(t), namespace(t)
	stuff(t, short, 3, 2_000)
	last := stuff(t, long, 40, 8_000)
	upstream := direct(t, cluster.AdminToken)
	for _, f := range []form{whole, messages, metaJSON} {
		weir := weirs[f]
		if f == whole {
			awaitMirror(t, weir, configMaps.in(long), last)
		}
		for _, space := range []string{long, short} {
			path := fmt.Sprintf("%s?resourceVersion=%d&resourceVersionMatch=Exact", configMaps.in(space), last)
			ours, err := weir.Send(t.Context(), packed(path, f.list))
			if err != nil {
				t.Fatal(err)
			}
			// Repeated requests may share one compressed body.
			for range 3 {
				again, err := weir.Send(t.Context(), packed(path, f.list))
				if err != nil || !bytes.Equal(unpack(t, again), unpack(t, ours)) || again.Header.Get("Content-Encoding") != ours.Header.Get("Content-Encoding") {
					t.Errorf("%s as %s: %v, not the same again", path, f.name, err)
				}
			}
			theirs, err := upstream.Send(t.Context(), packed(path, f.list))
			if err != nil {
				t.Fatal(err)
			}
			assertMirror(t, path, ours.Header)
			for _, name := range []string{"Content-Encoding", "Vary", "Content-Type"} {
				if got, want := ours.Header.Get(name), theirs.Header.Get(name); got != want {
					t.Errorf("%s as %s: %s is %q, want %q", path, f.name, name, got, want)
				}
			}
			if got, want := unpack(t, ours), unpack(t, theirs); !bytes.Equal(got, want) {
				t.Errorf("%s as %s: other bytes (%d, upstream %d)", path, f.name, len(got), len(want))
			}
		}
	}
}

// lines opens a gzip-encoded watch and returns a streaming reader of its lines.
func lines(t testing.TB, c *client.Client, path string) *bufio.Reader {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	response, err := c.Open(ctx, packed(path, "application/json"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { response.Body.Close() })
	if modes.IsOldest() && response.StatusCode == http.StatusOK && !client.FromMirror(response.Header) {
		return bufio.NewReader(response.Body) // Kubernetes 1.31 compresses no watch
	}
	if response.StatusCode != http.StatusOK || response.Header.Get("Content-Encoding") != "gzip" {
		t.Fatalf("%s: %d, %v", c.Endpoint.Name, response.StatusCode, response.Header)
	}
	members, err := gzip.NewReader(bufio.NewReader(response.Body))
	if err != nil {
		t.Fatal(err)
	}
	return bufio.NewReader(members)
}

// TestNG09_StreamedListsAreChainsOfMembers reads a streaming list with gzip, as client-go does by default.
func TestNG09_StreamedListsAreChainsOfMembers(t *testing.T) {
	t.Parallel()
	space := namespace(t)
	last := stuff(t, space, 60, 8_000)
	awaitMirror(t, mirrored(t, cluster.AdminToken), configMaps.in(space), last)
	path := configMaps.in(space) + "?watch=1&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=" +
		fmt.Sprint(last)
	ours, theirs := lines(t, mirrored(t, cluster.AdminToken), path), lines(t, direct(t, cluster.AdminToken), path)
	// Skip bookmarks, whose timing varies, except for initial-events-end.
	next := func(stream *bufio.Reader, what string) []byte {
		t.Helper()
		for {
			line, err := stream.ReadBytes('\n')
			if err != nil {
				t.Fatalf("%s: %v", what, err)
			}
			if !bytes.HasPrefix(line, []byte(`{"type":"BOOKMARK"`)) || bytes.Contains(line, []byte("initial-events-end")) {
				return line
			}
		}
	}
	same := func(what string) {
		t.Helper()
		got, want := next(ours, what), next(theirs, "upstream, "+what)
		if !bytes.Equal(got, want) && !bytes.Contains(want, []byte("initial-events-end")) {
			t.Fatalf("%s: %q, want %q", what, client.Excerpt(got), client.Excerpt(want))
		}
	}
	for i := range 61 {
		same(fmt.Sprint("line ", i))
	}
	for i := range 3 {
		write(t, direct(t, cluster.AdminToken), http.MethodDelete, fmt.Sprintf("%s/f-%d", configMaps.in(space), i), nil)
		same(fmt.Sprint("deletion ", i))
	}
}
