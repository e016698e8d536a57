// A reverse proxy that corrupts responses.

package cluster

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"

	"weir.dev/tests/real/internal/client"
)

// Faults are the response corruptions that can be injected into the substitute for weir, to show that the
// suite detects each. They apply only to requests that a mirror would serve.
var Faults = map[string]Fault{
	"drop":           {Line: func(n int, line string) string { return unless(n%4 == 3, line) }},
	"repeat":         {Line: func(n int, line string) string { return line + unless(n%4 != 3, line) }},
	"early bookmark": {Line: raiseBookmark},
	"short list":     {List: dropLastItem},
	"stale list":     {List: replayFirst()},
	"whole shards":   {Query: func(q url.Values) { q.Del("shardSelector") }},
	"bare deletion":  {Line: func(_ int, line string) string { return unless(strings.HasPrefix(line, `{"type":"DELETED"`), line) }},
	"late end":       {Line: func(_ int, line string) string { return unless(strings.Contains(line, "initial-events-end"), line) }},
}

// Fault corrupts one aspect of each request or response. Nil hooks change nothing.
type Fault struct {
	Line  func(n int, line string) string // rewrites the n-th line of a watch, newline included
	List  func(path string, body []byte) []byte
	Query func(url.Values)
}

func unless(drop bool, line string) string {
	if drop {
		return ""
	}
	return line
}

func raiseBookmark(_ int, line string) string {
	if !strings.HasPrefix(line, `{"type":"BOOKMARK"`) {
		return line
	}
	return strings.Replace(line, `"resourceVersion":"`, `"resourceVersion":"9`, 1)
}

func dropLastItem(_ string, body []byte) []byte {
	last := bytes.LastIndex(body, []byte(`,{"metadata"`))
	end := bytes.LastIndex(body, []byte("]}"))
	if last < 0 || end < last {
		return body
	}
	return append(bytes.Clone(body[:last]), body[end:]...)
}

// replayFirst returns a List hook that always replays the first body seen for each path.
func replayFirst() func(string, []byte) []byte {
	var bodies sync.Map
	return func(path string, body []byte) []byte {
		first, _ := bodies.LoadOrStore(path, body)
		return first.([]byte)
	}
}

// serveFault starts a reverse proxy that injects the named fault. It runs until the test process exits.
func (c *Cluster) serveFault(name string, upstream client.Endpoint) (client.Endpoint, error) {
	fault, known := Faults[name]
	if !known {
		return client.Endpoint{}, fmt.Errorf("unknown fault %q", name)
	}
	server, err := c.serveReverseProxy(upstream, func(proxy *httputil.ReverseProxy) http.Handler {
		proxy.ModifyResponse = fault.corrupt
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if query := r.URL.Query(); fault.Query != nil && query.Has("shardSelector") {
				fault.Query(query)
				r.URL.RawQuery = query.Encode()
			}
			proxy.ServeHTTP(w, r)
		})
	})
	if err != nil {
		return client.Endpoint{}, err
	}
	return client.Endpoint{Name: "faulty", URL: "https://" + server.Addr, CA: upstream.CA}, nil
}

func (f Fault) corrupt(response *http.Response) error {
	query := response.Request.URL.Query()
	switch streamed := query.Has("watch"); {
	case response.StatusCode != http.StatusOK || query.Get("resourceVersion") == "":
	case streamed && f.Line != nil:
		response.Body = corruptLines(response.Body, f.Line)
	case !streamed && f.List != nil && query.Get("resourceVersion") == "0":
		body, err := io.ReadAll(response.Body)
		if err != nil {
			return err
		}
		body = f.List(response.Request.URL.Path, body)
		response.Body = io.NopCloser(bytes.NewReader(body))
		response.ContentLength = int64(len(body))
		response.Header.Set("Content-Length", fmt.Sprint(len(body)))
	}
	return nil
}

func corruptLines(body io.ReadCloser, change func(int, string) string) io.ReadCloser {
	reader, writer := io.Pipe()
	go func() {
		defer body.Close()
		lines := bufio.NewReader(body)
		for n := 1; ; n++ {
			line, err := lines.ReadString('\n')
			if err != nil {
				writer.CloseWithError(err)
				return
			}
			if _, err := io.WriteString(writer, change(n, line)); err != nil {
				return
			}
		}
	}()
	return reader
}
