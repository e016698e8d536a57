// Watchers that read promptly, read slowly, or vanish. Each has a connection of its own.

package memory

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/fakeupstream"
	"weir.dev/tests/real/internal/hosts"
	"weir.dev/tests/real/internal/wait"
)

type protocol string

const (
	http1     protocol = "HTTP/1.1"
	http2     protocol = "HTTP/2"
	webSocket protocol = "WebSocket"

	stayingAddress   = "127.0.0.1"
	vanishingAddress = "127.0.0.2"

	// slowBytesPerSecond is a seventh of a busy resource's events.
	slowBytesPerSecond = 128 << 10
)

// watcher describes a client.
type watcher struct {
	resource *fakeupstream.Resource
	token    string
	// source is the start of the expected Weir-Answered-By.
	source string
}

// open watches from the newest revision until ctx ends. Over WebSocket, it returns the raw frames.
func (w watcher) open(ctx context.Context, t *testing.T, weir client.Endpoint, over protocol, from string) io.Reader {
	body, err := w.request(ctx, weir, fmt.Sprint("watch=true&resourceVersion=", w.resource.Revision()), over, from)
	must(t, err)
	return body
}

// request reads the resource on a connection of its own, until ctx ends. It fails unless the response has the expected source.
func (w watcher) request(ctx context.Context, weir client.Endpoint, query string, over protocol, from string) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("%s/api/v1/%s?%s", weir.URL, w.resource.Name, query), nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+w.token)
	status := http.StatusOK
	if over == webSocket {
		status = http.StatusSwitchingProtocols
		request.Header.Set("Connection", "Upgrade")
		request.Header.Set("Upgrade", "websocket")
		request.Header.Set("Origin", "https://weir.test")
		request.Header.Set("Sec-WebSocket-Version", "13")
		request.Header.Set("Sec-WebSocket-Key", "AAAAAAAAAAAAAAAAAAAAAA==")
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(weir.CA)
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}, KeepAlive: -1}
	transport := http.Transport{
		DialContext: dialer.DialContext, TLSClientConfig: &tls.Config{RootCAs: roots},
		ForceAttemptHTTP2: over == http2, DisableCompression: true,
	}
	var sender http.RoundTripper = &transport
	if w.source == "mirror" {
		sender = weir.AccessLog.Repeating(sender)
	}
	response, err := sender.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { response.Body.Close() })
	source := response.Header.Get(client.AnsweredByHeader)
	if response.StatusCode != status || !strings.HasPrefix(source, w.source) {
		response.Body.Close()
		return nil, fmt.Errorf("a read of %s over %s got %s from %q, want %d from %q", w.resource.Name, over, response.Status, source, status, w.source)
	}
	return response.Body, nil
}

// promptReader must get every event.
type promptReader struct {
	watcher
	events   *bufio.Reader
	position int
}

func newPromptReader(w watcher, body io.Reader) *promptReader {
	return &promptReader{w, bufio.NewReaderSize(body, payloadBytes+1_000), w.resource.Revision()}
}

// catchUp reads the events up to the newest revision.
func (r *promptReader) catchUp() error {
	for r.position < r.resource.Revision() {
		r.position++
		event, err := r.events.ReadSlice('\n')
		if err != nil {
			return fmt.Errorf("a watch of %s from %q has ended before revision %d: %w", r.resource.Name, r.source, r.position, err)
		}
		if len(event) < payloadBytes || !bytes.Contains(event, fmt.Appendf(nil, `"resourceVersion":"%d"`, r.position)) {
			return fmt.Errorf("a watch of %s from %q got %s, want revision %d", r.resource.Name, r.source, client.Excerpt(event), r.position)
		}
	}
	return nil
}

// readSlowly reads until the watch ends. weir may end a watch that has fallen behind.
func readSlowly(ctx context.Context, body io.Reader) {
	for ctx.Err() == nil {
		if _, err := io.CopyN(io.Discard, body, slowBytesPerSecond); err != nil {
			return
		}
		wait.Sleep(ctx, time.Second)
	}
}

// vanish drops all packets to vanishingAddress until the test ends, so that weir gets neither an acknowledgment nor a reset.
func vanish(t *testing.T) {
	const table = "table ip fault { chain arriving { type filter hook prerouting priority 0; ip daddr %s counter drop; }; }"
	_, err := hosts.Router.Shell("echo '"+table+"' | nft -f -", vanishingAddress)
	must(t, err)
	t.Cleanup(func() {
		counters, err := hosts.Router.Shell("nft list table ip fault; nft delete table ip fault")
		must(t, err)
		if !regexp.MustCompile(`packets [1-9]`).MatchString(counters) {
			t.Errorf("weir has sent nothing to the vanished clients:\n%s", counters)
		}
	})
}
