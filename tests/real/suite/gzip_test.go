// Tests of response compression.

package suite

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// gzipRequest returns a request that accepts gzip.
func gzipRequest(path, accept string) client.Request {
	return client.Request{Path: path, Header: http.Header{"Accept": {accept}, "Accept-Encoding": {"gzip"}}}
}

// gunzip returns the decompressed body. A gzip body must consist of exactly one member.
func gunzip(t testing.TB, response client.Response) []byte {
	t.Helper()
	if response.Header.Get("Content-Encoding") == "" {
		return response.Body
	}
	source := bytes.NewReader(response.Body)
	member, err := gzip.NewReader(source)
	if err != nil {
		t.Fatal(err)
	}
	member.Multistream(false)
	plain, err := io.ReadAll(member)
	if err != nil || source.Len() != 0 {
		t.Fatalf("%v, %d bytes after the gzip member", err, source.Len())
	}
	return plain
}

// createLargeConfigMaps creates ConfigMaps with size bytes of data each, and returns the last revision.
func createLargeConfigMaps(t testing.TB, ns string, objects, size int) (last uint64) {
	t.Helper()
	for i := range objects {
		text := strings.Repeat(fmt.Sprintf("%d-", i), size)[:size]
		body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"f-%d"},"data":{"k":%q}}`, i, text)
		last = write(t, upstreamClient(t, cluster.AdminToken), http.MethodPost, configMaps.collectionPath(ns), body)
	}
	return last
}

// TestNG09_ListsAreCompressedWhereUpstreamCompresses compares headers and bytes of short and of long lists and objects.
func TestNG09_ListsAreCompressedWhereUpstreamCompresses(t *testing.T) {
	t.Parallel()
	whole := encoding{name: "JSON", list: "application/json"}
	weirs := map[encoding]*client.Client{whole: mirrorClient(t, cluster.AdminToken)}
	for _, f := range []encoding{protobufEncoding, metadataJSON} {
		weirs[f] = mirrorClientFor(t, f, configMaps.collectionPath(""))
	}
	long, short := createNamespace(t), createNamespace(t)
	createLargeConfigMaps(t, short, 3, 2_000)
	last := createLargeConfigMaps(t, long, 40, 8_000)
	upstream := upstreamClient(t, cluster.AdminToken)
	for _, f := range []encoding{whole, protobufEncoding, metadataJSON} {
		weir := weirs[f]
		awaitMirrorAs(t, weir, f, configMaps.collectionPath(short), last)
		for _, ns := range []string{long, short} {
			path := fmt.Sprintf("%s?resourceVersion=%d&resourceVersionMatch=Exact", configMaps.collectionPath(ns), last)
			weirResult, err := weir.Send(t.Context(), gzipRequest(path, f.list))
			if err != nil {
				t.Fatal(err)
			}
			// Repeated requests share compressed segments.
			for range 3 {
				again, err := weir.Send(t.Context(), gzipRequest(path, f.list))
				if err != nil || !bytes.Equal(gunzip(t, again), gunzip(t, weirResult)) || again.Header.Get("Content-Encoding") != weirResult.Header.Get("Content-Encoding") {
					t.Errorf("%s as %s: %v, repeated response differs", path, f.name, err)
				}
			}
			upstreamResult, err := upstream.Send(t.Context(), gzipRequest(path, f.list))
			if err != nil {
				t.Fatal(err)
			}
			assertMirror(t, path, weirResult.Header)
			for _, name := range []string{"Content-Encoding", "Vary", "Content-Type"} {
				if got, want := weirResult.Header.Get(name), upstreamResult.Header.Get(name); got != want {
					t.Errorf("%s as %s: %s is %q, want %q", path, f.name, name, got, want)
				}
			}
			if got, want := gunzip(t, weirResult), gunzip(t, upstreamResult); !bytes.Equal(got, want) {
				t.Errorf("%s as %s: body differs (%d bytes, upstream %d)", path, f.name, len(got), len(want))
			}
		}
	}
}

// watchGzipLines opens a gzip-encoded watch and returns a streaming reader of its lines.
func watchGzipLines(t testing.TB, c *client.Client, path string) *bufio.Reader {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	response, err := c.Open(ctx, gzipRequest(path, "application/json"))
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
	// kube-rs and OkHttp read only one member. The apiserver sends several.
	members.Multistream(!client.FromMirror(response.Header))
	return bufio.NewReader(members)
}

// TestNG09_WatchListsAreCompressed reads a streaming list with gzip, as client-go does by default.
func TestNG09_WatchListsAreCompressed(t *testing.T) {
	t.Parallel()
	ns := createNamespace(t)
	last := createLargeConfigMaps(t, ns, 60, 8_000)
	awaitMirror(t, mirrorClient(t, cluster.AdminToken), configMaps.collectionPath(ns), last)
	path := configMaps.collectionPath(ns) + "?watch=1&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=" +
		fmt.Sprint(last)
	weirResult, upstreamResult := watchGzipLines(t, mirrorClient(t, cluster.AdminToken), path), watchGzipLines(t, upstreamClient(t, cluster.AdminToken), path)
	// Skip bookmarks, whose timing varies, except for initial-events-end.
	next := func(stream *bufio.Reader, description string) []byte {
		t.Helper()
		for {
			line, err := stream.ReadBytes('\n')
			if err != nil {
				t.Fatalf("%s: %v", description, err)
			}
			if !bytes.HasPrefix(line, []byte(`{"type":"BOOKMARK"`)) || bytes.Contains(line, []byte("initial-events-end")) {
				return line
			}
		}
	}
	same := func(description string) {
		t.Helper()
		got, want := next(weirResult, description), next(upstreamResult, "upstream, "+description)
		if !bytes.Equal(got, want) && !bytes.Contains(want, []byte("initial-events-end")) {
			t.Fatalf("%s: %q, want %q", description, client.Excerpt(got), client.Excerpt(want))
		}
	}
	for i := range 61 {
		same(fmt.Sprint("line ", i))
	}
	for i := range 3 {
		write(t, upstreamClient(t, cluster.AdminToken), http.MethodDelete, fmt.Sprintf("%s/f-%d", configMaps.collectionPath(ns), i), nil)
		same(fmt.Sprint("deletion ", i))
	}
}

// TestNG09_SharedSegmentsFollowWrites compares lists and streaming lists with and without gzip, while writes spoil
// the segments that earlier responses have left in the cache.
func TestNG09_SharedSegmentsFollowWrites(t *testing.T) {
	t.Parallel()
	ns := createNamespace(t)
	collection := configMaps.collectionPath(ns)
	mirrorClientFor(t, protobufEncoding, configMaps.collectionPath(""))
	last := createLargeConfigMaps(t, ns, 60, 20_000)
	weir, upstream := mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
	// both returns a response's body with gzip, decoded, and without.
	both := func(path, accept string) (decoded, plain []byte) {
		request := gzipRequest(path, accept)
		compressed := weir.Must(t, request)
		if compressed.Header.Get("Content-Encoding") != "gzip" {
			t.Fatalf("%s: %d %v", path, compressed.Status, compressed.Header)
		}
		request.Header.Del("Accept-Encoding")
		return gunzip(t, compressed), weir.Must(t, request).Body
	}
	random := rand.New(rand.NewPCG(modes.Seed(), 0))
	names := random.Perm(60)
	for round := range 8 {
		awaitMirror(t, weir, collection, last)
		awaitMirrorAs(t, weir, protobufEncoding, collection, last)
		exact := fmt.Sprintf("%s?resourceVersionMatch=Exact&resourceVersion=%d", collection, last)
		_, first := both(exact+"&limit=25", "application/json")
		var page struct{ Metadata struct{ Continue string } }
		if err := json.Unmarshal(first, &page); err != nil || page.Metadata.Continue == "" {
			t.Fatalf("the first page has no continue token (%v)", err)
		}
		for _, path := range []string{
			exact, exact + "&limit=25", collection + "?continue=" + url.QueryEscape(page.Metadata.Continue),
			exact + "&labelSelector=!changed", exact + "&fieldSelector=metadata.name!%3Df-0",
		} {
			for _, accept := range []string{"application/json", client.Protobuf} {
				if decoded, plain := both(path, accept); !bytes.Equal(decoded, plain) {
					t.Fatalf("round %d, %s as %s: the bodies differ", round, path, accept)
				}
			}
		}
		if round%7 == 0 {
			// The watch ends by itself, and gunzip demands the trailer. On a slow machine it may end too early.
			wait.Eventually(t, "both streaming lists are complete", 2*time.Minute, func() error {
				decoded, plain := both(fmt.Sprintf(
					"%s?watch=1&timeoutSeconds=3&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=%d",
					collection, last), "application/json")
				if end := []byte("initial-events-end"); !bytes.Contains(decoded, end) || !bytes.Contains(plain, end) {
					return errors.New("the initial events have no end")
				}
				bookmark := []byte(`{"type":"BOOKMARK"`)
				if !bytes.Equal(decoded[:bytes.Index(decoded, bookmark)], plain[:bytes.Index(plain, bookmark)]) {
					t.Fatalf("round %d: the initial events differ", round)
				}
				return nil
			})
		}
		object := func(name string) []byte {
			return fmt.Appendf(nil, `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":%q,"labels":{"changed":"yes"}}}`, name)
		}
		deleted, changed := fmt.Sprint("f-", names[2*round]), fmt.Sprint("f-", names[2*round+1])
		if _, err := upstream.Write(t.Context(), http.MethodDelete, collection+"/"+deleted, nil); err != nil {
			t.Fatal(err)
		}
		write(t, upstream, http.MethodPost, collection, object(changed+"-new"))
		last = write(t, upstream, http.MethodPut, collection+"/"+changed, object(changed))
	}
}
