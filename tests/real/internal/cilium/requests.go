// The recorded reads of a starting agent.

package cilium

import (
	"embed"
	"strings"
)

// Recording is a file with the reads of a starting agent. TestRequestsAreThoseRecorded of cilium/ compares it with the real agent.
type Recording string

const (
	// PlainLists is the agent with the example's values.
	PlainLists Recording = "requests.tsv"
	// StreamingLists is the agent with Values.StreamsLists.
	StreamingLists Recording = "streaming-requests.tsv"
)

// RecordingsDir is relative to tests/real.
const RecordingsDir = "internal/cilium"

const (
	// NodePlaceholder stands for the agent's node in a recording.
	NodePlaceholder = "NODE"
	// RevisionPlaceholder stands for the resourceVersion of the list that a watch follows.
	RevisionPlaceholder = "REVISION"
)

// AcceptEncoding is the value of that header in each of the requests.
const AcceptEncoding = "gzip"

//go:embed *.tsv
var recordings embed.FS

// Request is a GET request of the agent.
type Request struct {
	// Path has the query too, without timeouts.
	Path   string
	Accept string
}

// Requests returns the reads that the agent of a node sends while it starts, with the chart's default features. They are sorted, and
// a read that the agent sends twice is there twice.
func (r Recording) Requests(node string) []Request {
	text, _ := recordings.ReadFile(string(r)) // both files are embedded
	var requests []Request
	for line := range strings.Lines(string(text)) {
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
