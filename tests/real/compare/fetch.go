// Package compare sends the same request to two servers and reports how the responses differ. It masks only
// the parts that depend on time or on a server's progress, and compares the rest byte for byte.
package compare

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir.dev/tests/real/client"
)

// Request is the request sent to both servers.
type Request struct {
	Method string
	Path   string // path and query, as they go on the wire
	Header http.Header
}

// Response is a response before normalization.
type Response struct {
	Status int
	Header http.Header
	Body   []byte // decompressed
	// IsStream is set for a watch response. Ended is set if the server ended the response.
	IsStream, Ended bool
}

// WatchTimeouts holds the timeouts for reading a watch.
type WatchTimeouts struct {
	// Idle is the idle time after which a stream is considered complete.
	Idle time.Duration
	// Grace is the grace period after the request's timeoutSeconds.
	Grace time.Duration
}

const (
	// responseTimeout is the timeout for a non-streaming response. kube-apiserver's own is 60 s.
	responseTimeout = 70 * time.Second
	// maxAwaitedTimeout is the largest timeoutSeconds for which Fetch waits for the server to end a watch.
	maxAwaitedTimeout = 5 * time.Second
)

// resourcePath captures the part of a path after the group and version.
var resourcePath = regexp.MustCompile(`^/(?:api/[^/]+|apis/[^/]+/[^/]+)/(.*)$`)

// IsWatch reports whether a 200 response would be a stream. The watch parameter applies only to collections.
func (r Request) IsWatch() bool {
	path, query, _ := strings.Cut(r.Path, "?")
	inside := resourcePath.FindStringSubmatch(path)
	if inside == nil {
		return false
	}
	parts := slices.DeleteFunc(strings.Split(inside[1], "/"), func(part string) bool { return part == "" })
	if len(parts) > 1 && parts[0] == "watch" {
		return true
	}
	if len(parts) > 2 && parts[0] == "namespaces" {
		parts = parts[2:]
	}
	if len(parts) != 1 {
		return false
	}
	value, found := firstOption(query, "watch")
	return found && value != "0" && !strings.EqualFold(value, "false")
}

// Option returns the first valid value of a query parameter, or "".
func (r Request) Option(name string) string {
	_, query, _ := strings.Cut(r.Path, "?")
	value, _ := firstOption(query, name)
	return value
}

func firstOption(query, name string) (string, bool) {
	for _, pair := range strings.Split(query, "&") {
		key, value, _ := strings.Cut(pair, "=")
		if plain, err := url.QueryUnescape(key); err != nil || plain != name {
			continue
		}
		if plain, err := url.QueryUnescape(value); err == nil {
			return plain, true
		}
	}
	return "", false
}

// timeoutSeconds returns the request's timeoutSeconds, and whether it is short enough to wait for.
func (r Request) timeoutSeconds() (time.Duration, bool) {
	seconds, err := strconv.Atoi(r.Option("timeoutSeconds"))
	length := time.Duration(seconds) * time.Second
	return length, err == nil && seconds > 0 && length <= maxAwaitedTimeout
}

// String formats the request for test output.
func (r Request) String() string {
	text := r.Method + " " + r.Path
	for name, values := range r.Header {
		text += fmt.Sprintf(" [%s: %s]", name, strings.Join(values, ", "))
	}
	return text
}

// Fetch sends the request and reads the response. It reads a stream until it ends or goes idle.
func Fetch(ctx context.Context, c *client.Client, r Request, timeouts WatchTimeouts) (Response, error) {
	timeout := responseTimeout
	if r.IsWatch() {
		timeout = timeouts.Idle
		if length, isShort := r.timeoutSeconds(); isShort {
			timeout = length + timeouts.Grace
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	opened := time.AfterFunc(responseTimeout, cancel)
	response, err := c.Open(ctx, client.Request{Method: r.Method, Path: r.Path, Header: r.Header})
	opened.Stop()
	if err != nil {
		return Response{}, err
	}
	defer response.Body.Close()
	timer := time.AfterFunc(timeout, cancel)
	defer timer.Stop()
	s := Response{Status: response.StatusCode, Header: response.Header}
	s.IsStream = r.IsWatch() && s.Status == http.StatusOK
	body, err := io.ReadAll(&idleTimeoutReader{response.Body, timer, timeout})
	s.Ended = err == nil
	if err != nil && !s.IsStream {
		return s, fmt.Errorf("incomplete response: %w", err)
	}
	s.Body, err = decompress(response.Header, body)
	return s, err
}

// idleTimeoutReader resets an idle timer on every read, so that a long response is not cut short.
type idleTimeoutReader struct {
	io.Reader
	timer   *time.Timer
	timeout time.Duration
}

func (r *idleTimeoutReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.timer.Reset(r.timeout)
	return n, err
}

// decompress decodes a gzip body with any number of members. It accepts truncation, as in a cancelled
// watch.
func decompress(header http.Header, body []byte) ([]byte, error) {
	if header.Get("Content-Encoding") != "gzip" || len(body) == 0 {
		return body, nil
	}
	members, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("gzip: %w", err)
	}
	plain, err := io.ReadAll(members)
	if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, fmt.Errorf("gzip: %w", err)
	}
	return plain, nil
}
