// Package compare sends the same request to two servers and reports how the responses differ. It masks only
// the parts that depend on time or on a server's progress, and compares the rest byte for byte.
package compare

import (
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Request is the request sent to both servers.
type Request struct {
	Method string
	Path   string // path and query, as they go on the wire
	Header http.Header
}

// maxAwaitedTimeout is the largest timeoutSeconds for which a comparison waits for the server to end a watch.
const maxAwaitedTimeout = 5 * time.Second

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

// ShortTimeout returns the request's timeoutSeconds, and whether it is short enough to wait for.
func (r Request) ShortTimeout() (time.Duration, bool) {
	seconds, err := strconv.Atoi(r.Option("timeoutSeconds"))
	length := time.Duration(seconds) * time.Second
	return length, err == nil && seconds > 0 && length <= maxAwaitedTimeout
}

// Silence returns how long the request's stream is watched for a further event, or for its end.
func (r Request) Silence() time.Duration {
	if length, isShort := r.ShortTimeout(); isShort {
		return length + 2*time.Second
	}
	return 400 * time.Millisecond
}

// String formats the request for test output.
func (r Request) String() string {
	text := r.Method + " " + r.Path
	for name, values := range r.Header {
		text += fmt.Sprintf(" [%s: %s]", name, strings.Join(values, ", "))
	}
	return text
}
