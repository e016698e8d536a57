// The recorded reads of a starting agent.

package cilium

import (
	_ "embed"
	"strings"
)

// RequestsFile is the recording, relative to tests/real. TestRequestsAreThoseRecorded of cilium/ compares it with the real agent.
const RequestsFile = "internal/cilium/requests.tsv"

// NodePlaceholder stands for the agent's node in the recording.
const NodePlaceholder = "NODE"

// AcceptEncoding is the value of that header in each of the requests.
const AcceptEncoding = "gzip"

//go:embed requests.tsv
var recording string

// Request is a GET request of the agent.
type Request struct {
	// Path has the query too, without timeouts and resourceVersion.
	Path   string
	Accept string
}

// Requests returns the reads that the agent of a node sends while it starts, with the chart's default features. They are sorted, and
// a read that the agent sends twice is there twice.
func Requests(node string) []Request {
	var requests []Request
	for line := range strings.Lines(recording) {
		if path, accept, isRequest := strings.Cut(strings.TrimSpace(line), "\t"); isRequest {
			requests = append(requests, Request{strings.ReplaceAll(path, NodePlaceholder, node), accept})
		}
	}
	return requests
}

// IsWatch reports whether the request is a watch, which may be a streaming list.
func (r Request) IsWatch() bool { return strings.Contains(r.Path, "watch=true") }

// Resource returns the resource of a list or watch, as weir names it: pods, or ciliumnodes.cilium.io.
func (r Request) Resource() string {
	path, _, _ := strings.Cut(r.Path, "?")
	segments := strings.Split(path, "/")
	plural := segments[len(segments)-1]
	if segments[1] == "apis" {
		return plural + "." + segments[2]
	}
	return plural
}

// Encoding returns the encoding that the request prefers: json or protobuf.
func (r Request) Encoding() string {
	if strings.HasPrefix(r.Accept, "application/vnd.kubernetes.protobuf") {
		return "protobuf"
	}
	return "json"
}
