// Package audit reads the apiservers' audit logs, the only independent evidence of which requests reached
// upstream. A request that is in no log was served by weir. An entry may be written shortly after the client
// has the response, so call Fence before querying.
package audit

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// Entry is one line of an audit log.
type Entry struct {
	ID        string `json:"auditID"`
	Stage     string `json:"stage"`
	URI       string `json:"requestURI"`
	Verb      string `json:"verb"`
	UserAgent string `json:"userAgent"`
	User      struct {
		Username string `json:"username"`
	} `json:"user"`
	ObjectRef struct {
		Resource    string `json:"resource"`
		Namespace   string `json:"namespace"`
		Name        string `json:"name"`
		APIGroup    string `json:"apiGroup"`
		Subresource string `json:"subresource"`
	} `json:"objectRef"`
	ResponseStatus struct {
		Code int `json:"code"`
	} `json:"responseStatus"`
	Received  time.Time `json:"requestReceivedTimestamp"`
	StageTime time.Time `json:"stageTimestamp"` // when the request reached the stage
	Instance  string    `json:"-"`              // the apiserver that logged it
}

// Filter selects entries. A zero field matches anything. Since applies to the time a request was received.
type Filter struct {
	AgentPrefix string
	User        string
	Resource    string
	Verb        string
	Instance    string
	Since       time.Time
	// WithRepeated also selects the slow passes that client.Repeat has counted.
	WithRepeated bool
}

// Log is the audit logs of all apiservers. Each line is read once and kept.
type Log struct {
	mu    sync.Mutex
	files []*file
}

type file struct {
	instance *cluster.Instance
	offset   int64
	entries  []Entry
	fences   *client.Client
}

// NewLog reads the logs of instances; their files may not exist yet.
func NewLog(instances ...*cluster.Instance) *Log {
	l := &Log{}
	for _, instance := range instances {
		l.files = append(l.files, &file{instance: instance})
	}
	return l
}

func (f Filter) matches(e *Entry) bool {
	return strings.HasPrefix(e.UserAgent, f.AgentPrefix) &&
		(f.User == "" || f.User == e.User.Username) &&
		(f.Resource == "" || f.Resource == e.ObjectRef.Resource) &&
		(f.Verb == "" || f.Verb == e.Verb) &&
		(f.Instance == "" || f.Instance == e.Instance) &&
		!e.Received.Before(f.Since) &&
		(f.WithRepeated || !client.IsRepeated(e.ID))
}

// Select returns the matching entries of all instances. A watch has two, for its start and its end.
func (l *Log) Select(filter Filter) ([]Entry, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var selected []Entry
	for _, f := range l.files {
		if err := f.read(); err != nil {
			return nil, fmt.Errorf("%s: %w", f.instance.Audit, err)
		}
		for i := range f.entries {
			if e := &f.entries[i]; filter.matches(e) {
				selected = append(selected, *e)
			}
		}
	}
	return selected, nil
}

// Requests is like Select, but returns one entry per request regardless of how many stages were logged.
func (l *Log) Requests(filter Filter) ([]Entry, error) {
	entries, err := l.Select(filter)
	started := map[string]bool{}
	var requests []Entry
	for _, e := range entries {
		id := fmt.Sprint(e.Instance, e.Received, e.UserAgent, e.URI)
		if !started[id] {
			started[id] = true
			requests = append(requests, e)
		}
	}
	return requests, err
}

// read parses newly appended entries, leaving an incomplete last line for the next call.
func (f *file) read() error {
	source, err := os.Open(f.instance.Audit)
	if os.IsNotExist(err) {
		return nil // the instance has logged nothing yet
	}
	if err != nil {
		return err
	}
	defer source.Close()
	if _, err := source.Seek(f.offset, io.SeekStart); err != nil {
		return err
	}
	lines := bufio.NewReader(source)
	for {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return nil
		}
		entry := Entry{Instance: f.instance.Name}
		if err := json.Unmarshal(line, &entry); err != nil {
			return fmt.Errorf("line %q: %w", line[:min(len(line), 80)], err)
		}
		f.entries = append(f.entries, entry)
		f.offset += int64(len(line))
	}
}

// IDs returns the entries' audit IDs.
func IDs(entries []Entry) []string {
	var ids []string
	for _, e := range entries {
		ids = append(ids, e.ID)
	}
	return ids
}

// String formats the entry for test output.
func (e Entry) String() string {
	return fmt.Sprintf("%s: %s %s by %s (%s) %d", e.Instance, e.Verb, e.URI, e.User.Username, e.UserAgent, e.ResponseStatus.Code)
}
