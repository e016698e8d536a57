// Tests of the comparison of open watches.

package corpus

import (
	"encoding/pem"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/compare"
	"weir.dev/tests/real/internal/wait"
)

// openFakeWatch opens a watch that sends what arrives on the channel, and ends when that is closed.
func openFakeWatch(t *testing.T, events <-chan string) *compare.Reader {
	t.Helper()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for {
			w.(http.Flusher).Flush()
			select {
			case event, isOpen := <-events:
				if !isOpen {
					return
				}
				io.WriteString(w, event)
			case <-r.Context().Done():
				return
			}
		}
	}))
	t.Cleanup(server.Close)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	c := client.New(client.Endpoint{Name: "fake", URL: server.URL, CA: ca}, "", defaultUserAgent)
	reader, err := compare.Open(t.Context(), c, compare.Request{Method: http.MethodGet, Path: "/api/v1/pods?watch=1"})
	if err != nil {
		t.Fatal(err)
	}
	return reader
}

func TestALateEventMatchesAndAMissingOneDoesNot(t *testing.T) {
	errMissing := errors.New("no event")
	for last, wanted := range map[string]error{"event": nil, "": errMissing} {
		upstream, weir := make(chan string), make(chan string)
		readers := readerPair{openFakeWatch(t, upstream), openFakeWatch(t, weir)}
		checks := 0
		err := readers.awaitMatch(0, wait.Timeout, func(_, got compare.Response) error {
			if checks++; checks == 1 {
				weir <- last
				close(weir)
				close(upstream)
			}
			if string(got.Body) != "event" {
				return errMissing
			}
			return nil
		})
		if !errors.Is(err, wanted) || checks < 2 {
			t.Errorf("with %q as the last event: %v after %d checks", last, err, checks)
		}
	}
}
