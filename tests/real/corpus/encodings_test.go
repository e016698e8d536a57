// Tests of watch and error encodings.

package corpus

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/compare"
	"weir.dev/tests/real/internal/wait"
)

const (
	tables         = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"
	partial        = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
	protobuf       = client.Protobuf
	millConfigMaps = "/api/v1/namespaces/mill/configmaps"
)

// assertSameResponse compares both servers' responses to a request and returns weir's.
func assertSameResponse(t *testing.T, p *comparer, path, accept string) compare.Response {
	t.Helper()
	r := row{id: t.Name(), method: http.MethodGet, path: path, auth: "admin", header: http.Header{"Accept": {accept}}}
	got, err := p.comparedResponse(t.Context(), r)
	if err != nil {
		t.Error(err)
	}
	return got
}

// write creates a ConfigMap in the namespace mill, creating the namespace if necessary.
func write(t *testing.T, name, data string) {
	t.Helper()
	admin := plane.Upstream(cluster.AdminToken, defaultUserAgent)
	defer admin.Close()
	ns := `{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"mill"}}`
	if response := admin.Must(t, client.Request{Method: http.MethodPost, Path: "/api/v1/namespaces", Body: []byte(ns)}); response.Status != http.StatusCreated && response.Status != http.StatusConflict {
		t.Fatalf("%d %s", response.Status, response.Body)
	}
	object := fmt.Sprintf(`{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":%q},"data":{"k":%q}}`, name, data)
	if _, err := admin.Write(t.Context(), http.MethodPost, millConfigMaps, []byte(object)); err != nil {
		t.Fatal(err)
	}
}

// TestNG03_WatchErrorsUseTheStreamEncoding watches and lists at an expired revision in each encoding.
func TestNG03_WatchErrorsUseTheStreamEncoding(t *testing.T) {
	p := newComparer(t)
	for accept, kind := range map[string]string{
		"application/json": "application/json", tables: "application/json", partial: "application/json",
		protobuf: protobuf, protobuf + ",application/json": protobuf,
		protobuf + ";as=PartialObjectMetadata;g=meta.k8s.io;v=v1": protobuf,
	} {
		for _, collection := range []string{"/api/v1/pods", "/api/v1/configmaps"} {
			stream := assertSameResponse(t, p, collection+"?watch=1&timeoutSeconds=1&resourceVersion={expired}", accept)
			if got := stream.Header.Get("Content-Type"); stream.Status != http.StatusOK || !strings.HasPrefix(got, kind) {
				t.Errorf("%s %s: %d %s", collection, accept, stream.Status, got)
			}
			if isJSON := kind == "application/json"; isJSON {
				assertExpired(t, stream.Body)
			} else if frames := splitFrames(t, stream.Body); len(frames) != 1 {
				t.Errorf("%s %s: %d frames", collection, accept, len(frames))
			} else if status, ok := frames[0].IsError(); !ok || status.Code != http.StatusGone {
				t.Errorf("%s %s: %q", collection, accept, frames[0].Bytes)
			}
			list := assertSameResponse(t, p, collection+"?resourceVersion={expired}&resourceVersionMatch=Exact", accept)
			if got := list.Header.Get("Content-Type"); list.Status != http.StatusGone || got != kind && !strings.Contains(accept, "as=") {
				t.Errorf("%s %s: %d %s", collection, accept, list.Status, got)
			}
		}
	}
}

func assertExpired(t *testing.T, body []byte) {
	t.Helper()
	var event struct {
		Type   string
		Object client.Status
	}
	if err := json.Unmarshal(body, &event); err != nil || event.Type != "ERROR" || event.Object.Kind != "Status" || event.Object.Code != http.StatusGone {
		t.Errorf("%s: %v", body, err)
	}
}

// splitFrames splits a protobuf stream into frames. A partial frame fails the test.
func splitFrames(t *testing.T, body []byte) []client.Frame {
	t.Helper()
	var frames []client.Frame
	for stream := bytes.NewReader(body); ; {
		frame, err := client.ReadFrame(stream)
		if errors.Is(err, io.EOF) {
			return frames
		}
		if err != nil {
			t.Fatal(err)
		}
		frames = append(frames, frame)
	}
}

// TestNG04_OnlyTheFirstTableHasColumns watches Tables with initial events and from a revision, twice each.
func TestNG04_OnlyTheFirstTableHasColumns(t *testing.T) {
	p := newComparer(t)
	write(t, "grain", "1")
	now, err := revision(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	write(t, "flour", "1")
	write(t, "bran", "1")
	for range 2 {
		assertTables(t, assertSameResponse(t, p, millConfigMaps+"?watch=1&resourceVersion=0&timeoutSeconds=1", tables).Body, 3)
		assertTables(t, assertSameResponse(t, p, fmt.Sprintf("%s?watch=1&resourceVersion=%d&timeoutSeconds=1", millConfigMaps, now), tables).Body, 2)
	}
}

func assertTables(t *testing.T, body []byte, want int) {
	t.Helper()
	number := 0
	for line := range bytes.Lines(body) {
		var event struct {
			Type   string
			Object struct {
				Kind    string
				Columns []any `json:"columnDefinitions"`
				Rows    []any
			}
		}
		if err := json.Unmarshal(line, &event); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if event.Object.Kind != "Table" || (len(event.Object.Columns) > 0) != (number == 0) || len(event.Object.Rows) != 1 {
			t.Errorf("event %d: %s", number, line)
		}
		number++
	}
	if number != want {
		t.Errorf("%d events, want %d", number, want)
	}
}

// TestNG07_ProtobufFraming covers large frames, small frames and a bookmark.
func TestNG07_ProtobufFraming(t *testing.T) {
	p := newComparer(t)
	const large = 1<<20 - 16
	write(t, "sack", strings.Repeat("x", large))
	write(t, "spoon", "x")
	path := millConfigMaps + "?watch=1&timeoutSeconds=2&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
	stream := assertSameResponse(t, p, path, protobuf+";stream=watch")
	if got := stream.Header.Get("Content-Type"); got != protobuf+";stream=watch" {
		t.Errorf("Content-Type %q", got)
	}
	largest, bookmarks := 0, 0
	for _, frame := range splitFrames(t, stream.Body) {
		largest = max(largest, len(frame.Bytes))
		if frame.Type == "BOOKMARK" {
			bookmarks++
		}
	}
	if largest <= 1<<20 || bookmarks == 0 {
		t.Errorf("the largest frame has %d bytes, %d bookmarks", largest, bookmarks)
	}
	lines := assertSameResponse(t, p, path, "application/json")
	if got := lines.Header.Get("Content-Type"); got != "application/json" || !bytes.HasSuffix(lines.Body, []byte("}\n")) {
		t.Errorf("Content-Type %q, ends with %q", got, lines.Body[max(0, len(lines.Body)-10):])
	}
}

// TestNG11_CBORMatchesUpstream requests CBOR from an upstream that does not support it. Clients that also accept
// JSON get JSON, others get upstream's error, and writes are forwarded unchanged.
func TestNG11_CBORMatchesUpstream(t *testing.T) {
	p := newComparer(t)
	const gauges = "/apis/metering.weir.test/v1/namespaces/orchard/gauges"
	for _, path := range []string{gauges, gauges + "?watch=1&resourceVersion=0&timeoutSeconds=1", gauges + "/barrel-a", "/api/v1/namespaces/orchard/pods"} {
		if got := assertSameResponse(t, p, path, "application/cbor,application/json"); got.Status != http.StatusOK || got.Header.Get("Content-Type") != "application/json" {
			t.Errorf("%s: %d %s", path, got.Status, got.Header.Get("Content-Type"))
		}
		assertSameResponse(t, p, path, "application/cbor")
		assertSameResponse(t, p, path, "application/cbor-seq,application/json")
	}
	var responses [2]client.Response
	for i, endpoint := range []client.Endpoint{plane.A.Direct(), plane.Weir.Endpoint(0)} {
		c, err := p.client(endpoint, "admin")
		if err != nil {
			t.Fatal(err)
		}
		responses[i] = c.Must(t, client.Request{
			Method: http.MethodPatch, Path: gauges + "/barrel-a?fieldManager=diff", Body: []byte("\xd9\xd9\xf7\xa0"),
			Header: http.Header{"Content-Type": {"application/apply-patch+cbor"}},
		})
	}
	if responses[0].Status != responses[1].Status || !bytes.Equal(responses[0].Body, responses[1].Body) {
		t.Errorf("%d %s, upstream %d %s", responses[1].Status, responses[1].Body, responses[0].Status, responses[0].Body)
	}
}

// TestBW06_ResumeSendsNoInitialEvents checks that watches with sendInitialEvents=false deliver only later changes.
func TestBW06_ResumeSendsNoInitialEvents(t *testing.T) {
	p := newComparer(t)
	write(t, "before", "1")
	now, err := revision(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	weir, err := p.client(plane.Weir.Endpoint(0), "admin")
	if err != nil {
		t.Fatal(err)
	}
	// A watch from resourceVersion=0 starts at the mirror's revision, so a lagging mirror would rightly deliver that write.
	wait.Eventually(t, "the mirror has the first object", wait.Timeout, func() error {
		list := weir.Get(t, millConfigMaps+"?resourceVersion=0&fieldSelector=metadata.name%3Dbefore")
		if !bytes.Contains(list.Body, []byte(`"name":"before"`)) {
			return errors.New("it is not listed")
		}
		return nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var opened []*watchPair
	for _, version := range []string{fmt.Sprint(now), "0", ""} {
		one := &watchPair{row: row{id: t.Name(), method: http.MethodGet, auth: "admin", header: http.Header{"Accept": nil}}}
		one.row.path = millConfigMaps + "?watch=1&sendInitialEvents=false&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true&resourceVersion=" + version
		s := &streamTest{pair: p}
		if one.want, err = s.read(ctx, plane.A.Direct(), one.row); err == nil {
			one.got, err = s.read(ctx, plane.Weir.Endpoint(0), one.row)
		}
		if err != nil {
			t.Fatal(err)
		}
		opened = append(opened, one)
	}
	write(t, "after", "1")
	for _, one := range opened {
		err := one.awaitMatch(idleDuration, wait.Timeout, func(want, got compare.Response) error {
			if events := normalizeStream(got).Events; len(events) != 1 || !strings.Contains(events[0], `"name":"after"`) {
				return fmt.Errorf("%s: %d events: %s", one.row.path, len(events), events)
			}
			return one.check(want, got)
		})
		if err != nil {
			t.Error(err)
		}
	}
}
