// Tests of protobuf and metadata-only encodings.

package suite

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/compare"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// encoding is an encoding, given as the Accept header for each type of request.
type encoding struct {
	name   string
	list   string
	object string // single objects
	watch  string
}

const metaParams = ";g=meta.k8s.io;v=v1"

var (
	protobufEncoding = encoding{"protobuf", client.Protobuf, client.Protobuf, client.ProtobufStream}
	metadataProtobuf = encoding{
		"metadata in protobuf", client.Protobuf + ";as=PartialObjectMetadataList" + metaParams,
		client.Protobuf + ";as=PartialObjectMetadata" + metaParams, client.Protobuf + ";as=PartialObjectMetadata" + metaParams,
	}
	metadataJSON = encoding{
		"metadata in JSON", "application/json;as=PartialObjectMetadataList" + metaParams,
		"application/json;as=PartialObjectMetadata" + metaParams, "application/json;as=PartialObjectMetadata" + metaParams,
	}
	encodings = []encoding{protobufEncoding, metadataProtobuf, metadataJSON}
)

// supports reports whether upstream supports the encoding for the path.
func (f encoding) supports(path string) bool {
	return f != protobufEncoding || !strings.Contains(path, gauges.root)
}

// getAs sends a GET request with the given Accept header.
func getAs(t testing.TB, c *client.Client, accept, path string) client.Response {
	t.Helper()
	response, err := c.Send(t.Context(), client.Request{Path: path, Header: http.Header{"Accept": {accept}}})
	if err != nil {
		t.Fatal(err)
	}
	return response
}

// getMirroredAs is like getAs, and asserts that a mirror served the response.
func getMirroredAs(t testing.TB, weir *client.Client, accept, path string) client.Response {
	t.Helper()
	response := getAs(t, weir.WithRepeats(), accept, path)
	assertMirror(t, path, response.Header)
	return response
}

// listMeta returns a list's resourceVersion and continue token.
func (f encoding) listMeta(t testing.TB, body []byte) (rv, token string) {
	t.Helper()
	if f != protobufEncoding && f != metadataProtobuf {
		var list client.List
		if err := json.Unmarshal(body, &list); err != nil {
			t.Fatal(err)
		}
		return list.Metadata.ResourceVersion, list.Metadata.Continue
	}
	list, err := client.ParseProtobufList(body)
	if err != nil {
		t.Fatal(err)
	}
	return list.ResourceVersion, list.Continue
}

// mirrorClientFor is like mirrorClient, but first requests the collection until a mirror serves it in this encoding.
// Such mirrors start only on demand.
func mirrorClientFor(t testing.TB, f encoding, collection string) *client.Client {
	t.Helper()
	first := weirClient(t, cluster.AdminToken)
	wait.Eventually(t, collection+" is mirrored as "+f.name, time.Minute, func() error {
		response := getAs(t, first, f.list, collection+"?resourceVersion=0")
		if response.Status != http.StatusOK || (!client.FromMirror(response.Header) && !plane.Weir.Plain) {
			return fmt.Errorf("%d, %s", response.Status, response.Header.Get(client.AnsweredByHeader))
		}
		return nil
	})
	return mirrorClient(t, cluster.AdminToken)
}

// TestNG06_ListsMatchUpstreamInOtherEncodings compares full and paginated lists with upstream's at the
// same revision.
func TestNG06_ListsMatchUpstreamInOtherEncodings(t *testing.T) {
	t.Parallel()
	ns := createNamespace(t)
	populate(t, configMaps, ns, 150)
	for turn, f := range encodings {
		for i, path := range append([]string{configMaps.collectionPath(ns) + "?"}, collections...) {
			// In the gate, the two encodings of metadata take turns after the first collection.
			if !modes.IsLong() && f != protobufEncoding && i > 0 && i%2 == turn%2 {
				continue
			}
			// A metadata-only mirror lacks the fields that these selectors need.
			if !f.supports(path) || (f != protobufEncoding && strings.Contains(path, "fieldSelector=s")) || (f != protobufEncoding && strings.Contains(path, "fieldSelector=t")) {
				continue
			}
			t.Run(f.name+" "+path, func(t *testing.T) {
				t.Parallel()
				compareLists(t, f, path)
			})
		}
	}
}

func compareLists(t *testing.T, f encoding, path string) {
	collection, _, _ := strings.Cut(path, "?")
	weir, upstream := mirrorClientFor(t, f, collection), upstreamClient(t, cluster.AdminToken)
	current := getMirroredAs(t, weir, f.list, path+"&resourceVersion=0")
	rv, _ := f.listMeta(t, current.Body)
	exact := fmt.Sprintf("%s&resourceVersion=%s&resourceVersionMatch=Exact", path, rv)
	reference := getAs(t, upstream, f.list, exact)
	assertSameResponse(t, "rv=0", current, reference)
	assertSameResponse(t, "Exact", getMirroredAs(t, weir, f.list, exact), reference)
	// The pages grow, because the config maps of all tests together would fill hundreds of small ones.
	for page, token, limit := exact+"&limit=7", "first", 14; token != ""; limit *= 2 {
		weirResult, upstreamResult := getMirroredAs(t, weir, f.list, page), getAs(t, upstream, f.list, page)
		_, token = f.listMeta(t, upstreamResult.Body)
		if modes.IsOldest() || modes.IsNewest() {
			// The key in these releases' continue tokens has no leading slash.
			weirResult.Body = compare.MaskList(weirResult.Header.Get("Content-Type"), weirResult.Body)
			upstreamResult.Body = compare.MaskList(upstreamResult.Header.Get("Content-Type"), upstreamResult.Body)
		}
		assertSameResponse(t, page, weirResult, upstreamResult)
		page = fmt.Sprintf("%s&limit=%d&continue=%s", path, limit, url.QueryEscape(token))
	}
}

// TestNG06_GetsMatchUpstreamInOtherEncodings gets single objects with resourceVersion=0.
func TestNG06_GetsMatchUpstreamInOtherEncodings(t *testing.T) {
	t.Parallel()
	upstream := upstreamClient(t, cluster.AdminToken)
	for _, f := range encodings {
		for _, path := range []string{
			"/api/v1/namespaces/lock/pods/pump", "/api/v1/namespaces/lock/configmaps/names", "/api/v1/nodes/gate-2",
			"/apis/apps/v1/namespaces/lock/deployments/pump", "/apis/metering.weir.test/v1/namespaces/lock/gauges/south",
		} {
			if f.supports(path) {
				weir := mirrorClientFor(t, f, path[:strings.LastIndex(path, "/")])
				assertSameResponse(t, f.name+" "+path, getMirroredAs(t, weir, f.object, path+"?resourceVersion=0"), getAs(t, upstream, f.object, path))
			}
		}
	}
}

// awaitMirrorAs waits until a list with resourceVersion=0 reaches rv. Each encoding has a mirror of its own.
func awaitMirrorAs(t testing.TB, c *client.Client, f encoding, collection string, rv uint64) {
	t.Helper()
	wait.Eventually(t, fmt.Sprintf("%s shows %d", c.Endpoint.Name, rv), waitTimeout, func() error {
		response := getAs(t, c, f.list, collection+"?resourceVersion=0")
		if response.Status != http.StatusOK {
			t.Fatalf("%s as %s: %d %s", collection, f.name, response.Status, response.Body)
		}
		if at, _ := f.listMeta(t, response.Body); client.RV(at) < rv {
			return fmt.Errorf("at %s", at)
		}
		return nil
	})
}

// watchFrames opens a protobuf watch, which is closed when the test ends.
func watchFrames(t testing.TB, c *client.Client, f encoding, path string) *http.Response {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	response, err := c.Open(ctx, client.Request{Path: path, Header: http.Header{"Accept": {f.watch}}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { response.Body.Close() })
	if response.StatusCode != http.StatusOK || response.Header.Get("Content-Type") != client.ProtobufStream {
		body, _ := io.ReadAll(response.Body)
		t.Fatalf("%s: %d %v %s", path, response.StatusCode, response.Header, client.Excerpt(body))
	}
	return response
}

// framesUpTo reads a watch up to the event at revision last. It drops all bookmarks but initial-events-end.
func framesUpTo(t testing.TB, path string, body io.Reader, last uint64) (events [][]byte) {
	t.Helper()
	for {
		frame, err := client.ReadFrame(body)
		if err != nil {
			t.Fatalf("%s after %d events: %v", path, len(events), err)
		}
		meta, err := frame.Meta()
		if err != nil {
			t.Fatal(err)
		}
		ends := meta.Annotations["k8s.io/initial-events-end"] == "true"
		switch {
		case frame.Type != "BOOKMARK":
			events = append(events, frame.Bytes)
		case ends:
			// The two servers may be at different revisions.
			cert := bytes.ReplaceAll(frame.Bytes, []byte(meta.ResourceVersion), bytes.Repeat([]byte("#"), len(meta.ResourceVersion)))
			events = append(events, cert)
		}
		if client.RV(meta.ResourceVersion) >= last && frame.Type != "BOOKMARK" {
			return events
		}
	}
}

// TestNG07_WatchesInProtobufEqualUpstreamByteForByte watches a history with every type of change, from
// several revisions and with initial events, with and without a selector. One object is about 1 MiB.
func TestNG07_WatchesInProtobufEqualUpstreamByteForByte(t *testing.T) {
	t.Parallel()
	for _, f := range []encoding{protobufEncoding, metadataProtobuf} {
		for _, k := range testResources {
			if f.supports(k.root) {
				t.Run(f.name+" "+k.plural, func(t *testing.T) {
					t.Parallel()
					compareWatches(t, f, k)
				})
			}
		}
	}
}

func compareWatches(t *testing.T, f encoding, k resource) {
	weir, upstream := mirrorClientFor(t, f, k.collectionPath("")), upstreamClient(t, cluster.AdminToken)
	recorder, ns, last := recordHistory(t, k)
	from, _ := recorder.Bounds()
	if k == configMaps {
		large := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"large","labels":{"color":"red"}},"data":{"k":%q}}`,
			strings.Repeat("x", 1<<20-4_096))
		last = write(t, upstream, http.MethodPost, k.collectionPath(ns), large)
	}
	for _, c := range []*client.Client{weir, upstream} {
		awaitMirrorAs(t, c, f, k.collectionPath(ns), last)
	}
	for _, selector := range []string{"", "&labelSelector=color%3Dred"} {
		paths := []string{
			fmt.Sprintf("%s?watch=1&resourceVersion=0%s", k.collectionPath(ns), selector),
			fmt.Sprintf("%s?watch=1&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=%d%s", k.collectionPath(ns), last, selector),
		}
		for rv := from; rv < last; rv += 3 {
			paths = append(paths, fmt.Sprintf("%s?watch=1&resourceVersion=%d%s", k.collectionPath(ns), rv, selector))
		}
		for _, path := range paths {
			weirResult, upstreamResult := watchFrames(t, weir, f, path), watchFrames(t, upstream, f, path)
			assertMirror(t, path, weirResult.Header)
			got, wanted := framesUpTo(t, path, weirResult.Body, last), framesUpTo(t, path, upstreamResult.Body, last)
			if len(got) != len(wanted) {
				t.Errorf("%s: %d events, want %d", path, len(got), len(wanted))
				continue
			}
			for i := range wanted {
				if !bytes.Equal(got[i], wanted[i]) {
					t.Errorf("%s: event %d\n%q\nwant\n%q", path, i, client.Excerpt(got[i]), client.Excerpt(wanted[i]))
				}
			}
		}
	}
}

// TestNG03_ProtobufWatchErrorsAreFramed resumes from a revision beyond upstream's, as after an etcd
// restore, which weir rejects itself. It also sends malformed list options.
func TestNG03_ProtobufWatchErrorsAreFramed(t *testing.T) {
	t.Parallel()
	if plane.Weir.Plain {
		t.Skip("upstream keeps such a watch open")
	}
	weir := mirrorClientFor(t, protobufEncoding, "/api/v1/configmaps")
	const beyond = "/api/v1/configmaps?watch=1&resourceVersion=9000000000000000"
	for _, path := range []string{beyond, beyond + "&labelSelector=color%3Dred&allowWatchBookmarks=true"} {
		response := watchFrames(t, weir, protobufEncoding, path)
		assertMirror(t, path, response.Header)
		frame, err := client.ReadFrame(response.Body)
		if err != nil {
			t.Fatal(err)
		}
		if status, ok := frame.IsError(); !ok || status.Code != http.StatusGone {
			t.Errorf("%s: %s %q", path, frame.Type, frame.Object)
		}
		if _, err := client.ReadFrame(response.Body); !errors.Is(err, io.EOF) {
			t.Errorf("%s continues after its ERROR event: %v", path, err)
		}
	}
	for _, path := range []string{"/api/v1/configmaps?resourceVersion=x", "/api/v1/configmaps?continue=x"} {
		weirResult, upstreamResult := getAs(t, weirClient(t, cluster.AdminToken), client.Protobuf, path), getAs(t, upstreamClient(t, cluster.AdminToken), client.Protobuf, path)
		assertSameResponse(t, path, weirResult, upstreamResult)
	}
}

// TestNG06_ShardsInProtobuf lists a collection by hash range.
func TestNG06_ShardsInProtobuf(t *testing.T) {
	t.Parallel()
	if plane.Weir.Plain {
		t.Skip("weir's own")
	}
	weir := mirrorClientFor(t, protobufEncoding, "/api/v1/configmaps")
	ns := createNamespace(t)
	awaitMirrorAs(t, weir, protobufEncoding, configMaps.collectionPath(ns), populate(t, configMaps, ns, 90))
	whole := getMirroredAs(t, weir, client.Protobuf, configMaps.collectionPath(ns)+"?")
	all, err := client.ParseProtobufList(whole.Body)
	if err != nil || len(all.Items) != 90 {
		t.Fatalf("%d objects, %v", len(all.Items), err)
	}
	found := map[string]bool{}
	for _, bounds := range []string{"'0x0000000000000000','0x8000000000000000'", "'0x8000000000000000','0x10000000000000000'"} {
		selector := url.QueryEscape("shardRange(object.metadata.uid," + bounds + ")")
		part, err := client.ParseProtobufList(getMirroredAs(t, weir, client.Protobuf, configMaps.collectionPath(ns)+"?shardSelector="+selector).Body)
		if err != nil {
			t.Fatal(err)
		}
		for _, item := range part.Items {
			if found[item.Name] {
				t.Errorf("%s is in both halves", item.Name)
			}
			found[item.Name] = true
		}
	}
	if len(found) != len(all.Items) {
		t.Errorf("%d of %d objects in both halves", len(found), len(all.Items))
	}
}
