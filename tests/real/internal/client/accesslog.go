// Finding in weir's access log why it has passed a read through.

package client

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir.dev/tests/real/internal/wait"
)

// AuditIDHeader identifies a request in weir's access log and in the audit logs.
const AuditIDHeader = "Audit-Id"

// shortestWait is weir's wait for a review or a load. A read that is passed sooner has waited for neither.
const shortestWait = time.Second

// Cause is a kind of slowness for which weir passes a read through. docs/reference/reasons.md explains its fields.
type Cause struct {
	reason string
	// logged is the access log's cause. It is empty if any cause there would name something other than slowness.
	logged string
}

// The causes for which a read may be repeated.
var (
	SlowReview = Cause{"no permit", "SlowReview"}
	SlowLoad   = Cause{"mirror is loading", ""}
	SlowProof  = Cause{"freshness", ""}
)

func orAll(causes []Cause) []Cause {
	if len(causes) == 0 {
		return []Cause{SlowReview, SlowLoad, SlowProof}
	}
	return causes
}

func hasReasonOf(answeredBy string, causes []Cause) bool {
	return slices.ContainsFunc(orAll(causes), func(cause Cause) bool { return answeredBy == "passed; "+cause.reason })
}

// SlowPass is a request that weir has passed through for a Cause.
type SlowPass struct {
	AuditID string
	Request string
	Cause   Cause
}

func (p SlowPass) String() string {
	return fmt.Sprintf("%s (%s)", p.Request, strings.TrimSpace(p.Cause.reason+" "+p.Cause.logged))
}

// AccessLog is the log files of weir processes that run with --access-log.
type AccessLog []string

// SlowPasses describes the requests with these audit IDs if weir has passed all of them for one of the causes, or for any
// Cause if none is given. Otherwise it returns none. weir logs a request when it ends, so the caller closes watches first.
func (l AccessLog) SlowPasses(auditIDs []string, causes ...Cause) ([]SlowPass, error) {
	if len(l) == 0 {
		return nil, nil
	}
	var passes []SlowPass
	for _, id := range auditIDs {
		var line logLine
		if err := wait.Within(wait.Timeout, func() (err error) { line, err = l.find(id); return err }); err != nil {
			return nil, err
		}
		cause := Cause{line.field("source"), line.field("cause")}
		seconds, _ := strconv.ParseFloat(line.field("seconds"), 64)
		if !slices.Contains(orAll(causes), cause) || seconds < shortestWait.Seconds() {
			return nil, nil
		}
		passes = append(passes, SlowPass{id, line.field("verb") + " " + line.field("path"), cause})
	}
	return passes, nil
}

var printedHeader = regexp.MustCompile(`(?im)^\s*(` + AuditIDHeader + `|` + AnsweredByHeader + `): ([^\r\n]*)`)

// SlowPassesIn is like SlowPasses, for the responses whose headers a program has printed.
func (l AccessLog) SlowPassesIn(output string) ([]SlowPass, error) {
	var passed []string
	var id string
	for _, header := range printedHeader.FindAllStringSubmatch(output, -1) {
		if strings.EqualFold(header[1], AuditIDHeader) {
			id = header[2]
		} else if id != "" && hasReasonOf(header[2], nil) {
			passed = append(passed, id)
		}
	}
	return l.SlowPasses(passed)
}

// ShardedMirrorWatches returns the paths of the watches with a shard selector that mirrors have served, and that have ended.
func (l AccessLog) ShardedMirrorWatches() ([]string, error) {
	var paths []string
	for _, file := range l {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		for raw := range bytes.Lines(text) {
			line := logLine(raw)
			if bytes.Contains(raw, []byte("shard_selector")) && line.field("verb") == "watch" && line.field("source") == "mirror" && line.field("code") == "200" {
				paths = append(paths, line.field("path"))
			}
		}
	}
	return paths, nil
}

func (l AccessLog) find(auditID string) (logLine, error) {
	for _, file := range l {
		text, err := os.ReadFile(file)
		if err != nil {
			return "", err
		}
		for line := range bytes.Lines(text) {
			if bytes.Contains(line, []byte(auditID)) && logLine(line).field("audit_id") == auditID {
				return logLine(line), nil
			}
		}
	}
	return "", fmt.Errorf("no request has the audit ID %q in %v", auditID, []string(l))
}

// logLine is a line of the access log, as text or as JSON.
type logLine string

var logField = regexp.MustCompile(`(\w+)(?:=|":)(?:"((?:[^"\\]|\\.)*)"|([\w.]+))`)

func (l logLine) field(name string) string {
	for _, match := range logField.FindAllStringSubmatch(string(l), -1) {
		if match[1] == name {
			return match[2] + match[3]
		}
	}
	return ""
}
