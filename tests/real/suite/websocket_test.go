// Tests of watches over WebSocket.

package suite

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// webSocket opens a WebSocket. If the status is not 101, it returns the response along with the error.
func webSocket(t testing.TB, endpoint client.Endpoint, path string, header http.Header, protocols ...string) (*websocket.Conn, *http.Response, error) {
	t.Helper()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(endpoint.CA)
	dialer := websocket.Dialer{
		TLSClientConfig:  &tls.Config{RootCAs: roots, NextProtos: []string{"http/1.1"}},
		HandshakeTimeout: waitTimeout,
		Subprotocols:     protocols,
	}
	socket, response, err := dialer.DialContext(t.Context(), "wss"+strings.TrimPrefix(endpoint.URL, "https")+path, header)
	if err == nil {
		t.Cleanup(func() { socket.Close() })
	}
	return socket, response, err
}

// browserHeaders returns the headers of a browser request with the admin's token.
func browserHeaders() http.Header {
	return http.Header{"Origin": {"https://weir.test"}, "Authorization": {"Bearer " + cluster.AdminToken}}
}

// readFrames reads the given number of text frames, or until the socket closes.
func readFrames(t testing.TB, socket *websocket.Conn, maximum int) ([]string, error) {
	t.Helper()
	var read []string
	for len(read) < maximum {
		if err := socket.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
			t.Fatal(err)
		}
		kind, text, err := socket.ReadMessage()
		if err != nil {
			return read, err
		}
		if kind != websocket.TextMessage {
			t.Errorf("frame of type %d: %q", kind, text)
		}
		read = append(read, strings.TrimSuffix(string(text), "\n"))
	}
	return read, nil
}

// TestUG01_WatchesOverWebSocket watches mirrored and unmirrored resources on weir and upstream. Both must
// send the same frame for each event and reply to pings.
func TestUG01_WatchesOverWebSocket(t *testing.T) {
	t.Parallel()
	upstream := upstreamClient(t, cluster.AdminToken)
	limitRanges := resource{"LimitRange", "v1", "/api/v1", "limitranges"}
	for _, k := range []resource{configMaps, gauges, limitRanges} {
		ns := createNamespace(t)
		for _, name := range []string{"one", "two"} {
			write(t, upstream, http.MethodPost, k.collectionPath(ns), k.object(name, ""))
		}
		var sockets []*websocket.Conn
		pongs := make(chan string, 8)
		for _, endpoint := range []client.Endpoint{endpoint(t), plane.B.Direct()} {
			socket, response, err := webSocket(t, endpoint, k.collectionPath(ns)+"?watch=1&resourceVersion=0", browserHeaders())
			if err != nil {
				t.Fatalf("%s: %v %v", endpoint.Name, err, response)
			}
			socket.SetPongHandler(func(text string) error { pongs <- text; return nil })
			if err := socket.WriteControl(websocket.PingMessage, []byte(endpoint.Name), time.Now().Add(waitTimeout)); err != nil {
				t.Fatal(err)
			}
			sockets = append(sockets, socket)
		}
		// Pongs are handled only during reads, so keep producing events until both have arrived.
		for number := 0; number < 2 || len(pongs) < 2; number++ {
			if number == 20 {
				t.Fatalf("%s: %d of 2 pings were answered", k.plural, len(pongs))
			}
			write(t, upstream, http.MethodPost, k.collectionPath(ns), k.object(fmt.Sprintf("more-%d", number), ""))
			wanted := 1
			if number == 0 {
				wanted = 3
			}
			var seen []string
			for i, socket := range sockets {
				read, err := readFrames(t, socket, wanted)
				if err != nil {
					t.Fatalf("%s, socket %d: %v after %q", k.plural, i, err, read)
				}
				seen = append(seen, strings.Join(read, "\n"))
			}
			if seen[0] != seen[1] || !strings.Contains(seen[0], fmt.Sprintf(`"name":"more-%d"`, number)) {
				t.Fatalf("%s: through weir:\n%s\nat upstream:\n%s", k.plural, seen[0], seen[1])
			}
		}
	}
}

// TestWebSocketFramesOfAMirror compares all frames of a watch, up to the end of the connection, with upstream's.
func TestWebSocketFramesOfAMirror(t *testing.T) {
	t.Parallel()
	upstream, collection := upstreamClient(t, cluster.AdminToken), configMaps.collectionPath(createNamespace(t))
	for _, name := range []string{"one", "two"} {
		write(t, upstream, http.MethodPost, collection, configMaps.object(name, ""))
	}
	const protobuf = "application/vnd.kubernetes.protobuf"
	for name, c := range map[string]struct {
		accept, timeout string
		protocols       []string
		// last is sent after the second event.
		last string
	}{
		"JSON until the timeout":     {accept: "application/json", timeout: "2"},
		"protobuf until the timeout": {accept: protobuf, timeout: "2"},
		"a subprotocol":              {accept: "application/json", timeout: "2", protocols: []string{"base64.binary.k8s.io"}},
		"data, a ping and a close":   {accept: "application/json", timeout: "600", last: "\x81\x81\x00\x00\x00\x00x" + "\x89\x82\x00\x00\x00\x00hi" + "\x88\x82\x00\x00\x00\x00\x03\xe9"},
		"an unmasked frame":          {accept: protobuf, timeout: "600", last: "\x81\x01x"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			header := browserHeaders()
			header.Set("Accept", c.accept)
			header.Set("Accept-Encoding", "gzip")
			// Without a resourceVersion, the initial events include both writes.
			path := collection + "?watch=1&timeoutSeconds=" + c.timeout
			transcript := func(at client.Endpoint) (string, http.Header) {
				socket, response, err := webSocket(t, at, path, header, c.protocols...)
				if err != nil {
					t.Fatalf("%s: %v %v", at.Name, err, response)
				}
				defer socket.Close()
				return socket.Subprotocol() + "\n" + readUntilClose(t, socket, c.last), response.Header
			}
			want, _ := transcript(plane.B.Direct())
			var got string
			var responseHeader http.Header
			err := client.Repeat(func() ([]client.SlowPass, error) {
				if got, responseHeader = transcript(endpoint(t)); client.FromMirror(responseHeader) {
					return nil, nil
				}
				return endpoint(t).AccessLog.SlowPasses(responseHeader.Values(client.AuditIDHeader))
			})
			if err != nil {
				t.Fatal(err)
			}
			if got != want || !strings.Contains(got, "two") {
				t.Errorf("through weir:\n%s\nat upstream:\n%s", got, want)
			}
			if !plane.Weir.Plain && !client.FromMirror(responseHeader) {
				t.Errorf("answered by %q, want a mirror", responseHeader.Get(client.AnsweredByHeader))
			}
		})
	}
}

// readUntilClose describes the frames up to the first close frame. It sends the bytes of last after the second event.
func readUntilClose(t *testing.T, socket *websocket.Conn, last string) string {
	t.Helper()
	var lines []string
	socket.SetPongHandler(func(text string) error { lines = append(lines, "pong "+text); return nil })
	if err := socket.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	for {
		kind, payload, err := socket.ReadMessage()
		if err != nil {
			return strings.Join(append(lines, err.Error()), "\n")
		}
		lines = append(lines, fmt.Sprintf("%d %q", kind, payload))
		if len(lines) == 2 && last != "" {
			if _, err := socket.NetConn().Write([]byte(last)); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// TestUG01_WebSocketWatchErrors sends requests that are rejected before the upgrade.
func TestUG01_WebSocketWatchErrors(t *testing.T) {
	t.Parallel()
	path := configMaps.collectionPath("lock") + "?watch=1&resourceVersion=0"
	unauthenticated, noOrigin := browserHeaders(), browserHeaders()
	unauthenticated.Set("Authorization", "Bearer wrong")
	noOrigin.Del("Origin")
	nobody := browserHeaders()
	nobody.Set("Authorization", "Bearer "+cluster.BobToken)
	for description, c := range map[string]struct {
		path   string
		header http.Header
	}{
		"a wrong token":  {path, unauthenticated},
		"no origin":      {path, noOrigin},
		"no right":       {path, nobody},
		"a bad selector": {path + "&labelSelector=%3D%3D%3D", browserHeaders()},
		"a bad revision": {configMaps.collectionPath("lock") + "?watch=1&resourceVersion=abc", browserHeaders()},
	} {
		var codes [2]int
		for i, endpoint := range []client.Endpoint{endpoint(t), plane.B.Direct()} {
			_, response, err := webSocket(t, endpoint, c.path, c.header)
			if !errors.Is(err, websocket.ErrBadHandshake) {
				t.Fatalf("%s, %s: %v", endpoint.Name, description, err)
			}
			codes[i] = response.StatusCode
		}
		if codes[0] != codes[1] || codes[0] < 400 {
			t.Errorf("%s: status %d, upstream %d", description, codes[0], codes[1])
		}
	}
}

// TestAU15_BearerTokenInWebSocketSubprotocol sends the token as a WebSocket subprotocol, as browsers must. It must be
// accepted, and appear in neither the response nor weir's log.
func TestAU15_BearerTokenInWebSocketSubprotocol(t *testing.T) {
	t.Parallel()
	bearer := func(token string) string {
		return "base64url.bearer.authorization.k8s.io." + base64.RawURLEncoding.EncodeToString([]byte(token))
	}
	const other = "v4.channel.k8s.io"
	path := configMaps.collectionPath("lock") + "?watch=1&resourceVersion=0"
	header := http.Header{"Origin": {"https://weir.test"}}
	for description, protocols := range map[string][]string{
		"a token and another":   {bearer(cluster.AdminToken), other},
		"another and a token":   {other, bearer(cluster.AdminToken)},
		"nothing but a token":   {bearer(cluster.AdminToken)},
		"two tokens":            {bearer(cluster.AdminToken), bearer(cluster.AdminToken), other},
		"no token":              {"base64url.bearer.authorization.k8s.io.***", other},
		"a wrong token":         {bearer("wrong"), other},
		"one without the right": {bearer(cluster.BobToken), other},
	} {
		var output [2]string
		for i, endpoint := range []client.Endpoint{endpoint(t), plane.B.Direct()} {
			socket, response, err := webSocket(t, endpoint, path, header, protocols...)
			if response == nil {
				t.Fatalf("%s, %s: %v", endpoint.Name, description, err)
			}
			output[i] = fmt.Sprintf("%d %q", response.StatusCode, response.Header.Values("Sec-WebSocket-Protocol"))
			if strings.Contains(fmt.Sprint(response.Header), "base64url.bearer") {
				t.Errorf("%s, %s: the response echoes the token: %v", endpoint.Name, description, response.Header)
			}
			if err != nil {
				continue
			}
			if _, err := readFrames(t, socket, 1); err != nil {
				t.Errorf("%s, %s: no event: %v", endpoint.Name, description, err)
			}
		}
		if output[0] != output[1] {
			t.Errorf("%s: weir returns %s, upstream %s", description, output[0], output[1])
		}
	}
	if process := plane.Weir.Process(); process != nil {
		log, err := os.ReadFile(process.Log)
		if err != nil || strings.Contains(string(log), bearer(cluster.AdminToken)) {
			t.Errorf("weir's log has a token (%v)", err)
		}
	}
}
