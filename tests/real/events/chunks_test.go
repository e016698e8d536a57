// The chunks of a JSON watch over HTTP/1.1, which some clients parse one by one.

package events

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/fakeevents"
)

// chunkedWatch reads the chunks that net/http would join.
type chunkedWatch struct {
	description string
	connection  *bufio.Reader
}

func openChunked(t *testing.T, weir client.Endpoint, path, source string) chunkedWatch {
	t.Helper()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(weir.CA)
	connection, err := tls.Dial("tcp", strings.TrimPrefix(weir.URL, "https://"), &tls.Config{RootCAs: roots})
	must(t, err)
	t.Cleanup(func() { connection.Close() })
	must(t, connection.SetDeadline(time.Now().Add(watchTimeout)))
	request, err := http.NewRequest(http.MethodGet, weir.URL+path, nil)
	must(t, err)
	request.Header.Set("Authorization", "Bearer "+cluster.AdminToken)
	must(t, request.Write(connection))
	w := chunkedWatch{fmt.Sprintf("%s, %s: %s", weir.Name, source, path), bufio.NewReader(connection)}
	response, err := http.ReadResponse(w.connection, request)
	must(t, err)
	if by := response.Header.Get(client.AnsweredByHeader); response.StatusCode != http.StatusOK || !strings.HasPrefix(by, source) {
		t.Fatalf("%s: %s from %q", w.description, response.Status, by)
	}
	return w
}

// expect fails unless each of the next chunks is one event, about the Event of that name.
func (w chunkedWatch) expect(t *testing.T, names []string) {
	t.Helper()
	for _, name := range names {
		var size int
		if _, err := fmt.Fscanf(w.connection, "%x\r\n", &size); err != nil {
			t.Fatalf("%s: no chunk for %s: %v", w.description, name, err)
		}
		chunk := make([]byte, size+len("\r\n"))
		_, err := io.ReadFull(w.connection, chunk)
		must(t, err)
		var event client.Event
		if err := json.Unmarshal(chunk, &event); err != nil || event.Meta().Metadata.Name != name {
			t.Fatalf("%s: a chunk is not the event of %s: %v\n%s", w.description, name, err, client.Excerpt(chunk))
		}
	}
}

func TestEachChunkOfAJSONWatchIsOneEvent(t *testing.T) {
	const namespace = "chunked"
	direct := admin(t, shared.A.Direct())
	createNamespace(t, direct, namespace)
	var names []string
	// Several small Events fit into a frame of HTTP/2 or a record of TLS, and a large one needs several.
	writeEvents := func() (last uint64) {
		for _, size := range []int{0, 0, 0, 5_000, 0, 100_000, 0, 0} {
			event := fakeevents.New(namespace, "job", len(names))
			event.Message += strings.Repeat("x", size)
			names = append(names, event.Name)
			last = write(t, direct, http.MethodPost, fakeevents.Path(namespace), event)
		}
		return last
	}
	weirs := startWeirs(t)
	var watches []chunkedWatch
	open := func(query, source string) {
		for _, weir := range weirs {
			watches = append(watches, openChunked(t, weir, fakeevents.Path(namespace)+"?watch=1"+query, source))
		}
	}
	expectAll := func() {
		for _, w := range watches {
			w.expect(t, names)
		}
		watches = nil
	}

	// A few watches start no mirror.
	writeEvents()
	open("&resourceVersion=0", "passed")
	last := writeEvents()
	expectAll()

	for _, weir := range admins(t, weirs) {
		awaitMirror(t, weir, coreJSON, last)
	}
	open("&resourceVersion=0", "mirror")
	open("&resourceVersion=0&unknown=1", "passed")
	from := writeEvents()
	expectAll()

	// A resumed watch gets the events that it has missed all at once.
	seen := len(names)
	last = writeEvents()
	for _, weir := range admins(t, weirs) {
		awaitMirror(t, weir, coreJSON, last)
	}
	open(fmt.Sprint("&resourceVersion=", from), "mirror")
	names = names[seen:]
	expectAll()
}
