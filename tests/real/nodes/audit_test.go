// The reads that reached the own cluster's apiserver.

package nodes

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

type readCounts struct {
	lists   int // streaming ones included
	watches int
	direct  int // those of both that weir did not pass through
}

// auditedRead is a get, list or watch of objects.
type auditedRead struct {
	AuditID                  string
	Verb, Stage, RequestURI  string
	SourceIPs                []string
	RequestReceivedTimestamp time.Time
	ObjectRef                struct{ Resource, Subresource string }
	line                     []byte
}

// isList includes streaming lists.
func (r auditedRead) isList() bool {
	return r.Verb == "list" || strings.Contains(r.RequestURI, "sendInitialEvents=true")
}

// auditedReads returns the reads that began since a time, and whose events contain the text.
func auditedReads(t *testing.T, text string, since time.Time) []auditedRead {
	t.Helper()
	return slices.DeleteFunc(auditEvents(t, text, since), func(read auditedRead) bool {
		return read.Verb == "watch" && read.Stage != "ResponseStarted"
	})
}

// openWatches returns those of these reads that have not ended.
func openWatches(t *testing.T, text string, since time.Time) []auditedRead {
	t.Helper()
	open := map[string]auditedRead{}
	for _, event := range auditEvents(t, text, since) {
		if event.Stage == "ResponseStarted" {
			open[event.AuditID] = event
		} else {
			delete(open, event.AuditID)
		}
	}
	return slices.Collect(maps.Values(open))
}

// auditEvents has a second event for each watch that has ended.
func auditEvents(t *testing.T, text string, since time.Time) (reads []auditedRead) {
	t.Helper()
	log, err := os.ReadFile(filepath.Join(ownDir, "audit.log"))
	check(t, err)
	for line := range bytes.Lines(log) {
		if !bytes.Contains(line, []byte(text)) || !bytes.HasSuffix(line, []byte("\n")) {
			continue
		}
		read := auditedRead{line: line}
		check(t, json.Unmarshal(line, &read))
		isOfObjects := read.ObjectRef.Resource != "" && read.ObjectRef.Subresource == ""
		if isOfObjects && !read.RequestReceivedTimestamp.Before(since) {
			reads = append(reads, read)
		}
	}
	return reads
}

// upstreamReads counts the reads that the agents began since a time.
func (a *agents) upstreamReads(t *testing.T, since time.Time) (reads readCounts) {
	t.Helper()
	for _, read := range auditedReads(t, `"system:serviceaccount:`+a.namespace+`:default"`, since) {
		if read.isList() {
			reads.lists++
		} else {
			reads.watches++
		}
		if len(read.SourceIPs) == 1 {
			reads.direct++
		}
	}
	return reads
}
