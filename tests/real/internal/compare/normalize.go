// Masking the variable parts of a response.

package compare

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Normalized is a response with the parts masked that may differ between two correct responses.
type Normalized struct {
	Status int
	// Headers holds the compared headers, with multiple values joined.
	Headers map[string]string
	// Body is the body of a non-streaming response.
	Body string
	// Events are a stream's events, without periodic bookmarks.
	Events []string
	Ended  bool
	// Revision is a list's resourceVersion, or 0 for other responses.
	Revision uint64
}

// messageMasks masks the parts of error messages that depend on the server's progress rather than the request.
var messageMasks = []struct {
	pattern *regexp.Regexp
	still   string
}{
	{regexp.MustCompile(`current: \d+`), "current: #"},
	{regexp.MustCompile(`(too old resource version: \d+) \(\d+\)`), "$1 (#)"},
	// The retry delay is random for a resource without a watch cache.
	{regexp.MustCompile(`(?s)(` + tooLarge + `.*"retryAfterSeconds": ?)[123]\b`), "${1}#"},
}

// tooLarge is the error message for a future revision.
const tooLarge = "Too large resource version"

var (
	jsonRevision = regexp.MustCompile(`("resourceVersion":\s*")(\d+)(")`)
	jsonToken    = regexp.MustCompile(`("continue":\s*")([^"]+)(")`)
	yamlRevision = regexp.MustCompile(`(?m)^(  resourceVersion: ")(\d+)(")$`)
	yamlToken    = regexp.MustCompile(`(?m)^(  continue: )(\S+)()$`)
	yamlList     = regexp.MustCompile(`(?m)^(?:items:|kind: Status$)`)
	// Ages appear in the cells of Tables, including Table bookmarks.
	jsonAge        = regexp.MustCompile(`"(?:\d+[ydhms])+( ago)?"`)
	yamlAge        = regexp.MustCompile(`(?m)^(\s*- )(?:\d+[ydhms])+$`)
	isTable        = regexp.MustCompile(`"?kind"?: ?"?Table\b`)
	tokenRV        = regexp.MustCompile(`"rv":(-?\d+)`)
	ignoredHeaders = []string{"Audit-Id", "Date", "Content-Length", "Transfer-Encoding", "X-Kubernetes-Pf-Flowschema-Uid", "X-Kubernetes-Pf-Prioritylevel-Uid"}
)

// initialEventsEnd is the annotation of the only bookmark that is not periodic.
const initialEventsEnd = "k8s.io/initial-events-end"

// Normalize masks the parts of a response that may differ. A list revision equal to pinnedRV is kept, also in
// continue tokens: the request specified it, so any other is wrong.
func Normalize(s Response, pinnedRV uint64) Normalized {
	n := Normalized{Status: s.Status, Headers: headers(s.Header), Ended: s.Ended}
	contentType := s.Header.Get("Content-Type")
	if s.IsStream {
		n.Events = Events(contentType, s.Body)
		return n
	}
	body, revision := list(contentType, s.Body, pinnedRV)
	n.Revision = revision
	n.Body = string(body)
	if s.Status != http.StatusOK {
		n.Body = maskMessage(n.Body)
	}
	if strings.Contains(n.Body, tooLarge) && n.Headers["Retry-After"] != "" {
		n.Headers["Retry-After"] = "#"
	}
	return n
}

// Text formats the response for matching rulings and for test output.
func (n Normalized) Text() string {
	return strconv.Itoa(n.Status) + " " + n.Body + strings.Join(n.Events, "\n")
}

func headers(all http.Header) map[string]string {
	compared := map[string]string{}
	for name, values := range all {
		if !slices.Contains(ignoredHeaders, name) && !strings.HasPrefix(name, "Weir-") {
			compared[name] = strings.Join(values, ", ")
		}
	}
	// /openapi/v3 gives the time of the request.
	if _, err := http.ParseTime(compared["Last-Modified"]); err == nil {
		compared["Last-Modified"] = "a time"
	}
	return compared
}

func maskMessage(text string) string {
	for _, m := range messageMasks {
		text = m.pattern.ReplaceAllString(text, m.still)
	}
	return text
}

// MaskList masks the revision and continue token of a list or Status body, which change even without writes
// to the collection. Protobuf length prefixes that depend on them are removed too.
func MaskList(contentType string, body []byte) []byte {
	masked, _ := list(contentType, body, 0)
	return masked
}

// list masks the revision and continue token in the metadata of a list or of a Status, which may carry a
// token. It also returns the revision.
func list(contentType string, body []byte, pinnedRV uint64) ([]byte, uint64) {
	switch {
	case bytes.HasPrefix(body, protobufStart):
		return protobufList(body, pinnedRV)
	case strings.Contains(contentType, "json"):
		return jsonList(body, pinnedRV)
	case strings.Contains(contentType, "yaml"):
		return yamlBody(body, pinnedRV)
	default:
		return body, 0
	}
}

func jsonList(body []byte, pinnedRV uint64) ([]byte, uint64) {
	members := jsonMembers(body)
	meta, hasMeta := members["metadata"]
	isList := false
	for _, name := range []string{"items", "rows", "code"} {
		_, has := members[name]
		isList = isList || has
	}
	if !hasMeta || !isList {
		return body, 0
	}
	text, revision := maskListMeta(string(body[meta.from:meta.to]), jsonRevision, jsonToken, pinnedRV)
	before, after := body[:meta.from], body[meta.to:]
	if _, isTable := members["rows"]; isTable {
		before, after = jsonAge.ReplaceAll(before, []byte(`"age$1"`)), jsonAge.ReplaceAll(after, []byte(`"age$1"`))
	}
	return slices.Concat(before, []byte(text), after), revision
}

type span struct{ from, to int }

// jsonMembers returns the byte range of each top-level value of a JSON object. It is empty for other input.
func jsonMembers(body []byte) map[string]span {
	members := map[string]span{}
	values := json.NewDecoder(bytes.NewReader(body))
	if open, err := values.Token(); err != nil || open != json.Delim('{') {
		return members
	}
	for values.More() {
		name, err := values.Token()
		if err != nil {
			return members
		}
		var value json.RawMessage
		if values.Decode(&value) != nil {
			return members
		}
		end := int(values.InputOffset())
		members[name.(string)] = span{end - len(value), end}
	}
	return members
}

func yamlBody(body []byte, pinnedRV uint64) ([]byte, uint64) {
	if isTable.Match(body) {
		body = yamlAge.ReplaceAll(body, []byte("${1}age"))
	} else if !yamlList.Match(body) {
		return body, 0
	}
	text, revision := maskListMeta(string(body), yamlRevision, yamlToken, pinnedRV)
	return []byte(text), revision
}

// maskListMeta masks the revision and continue token in meta, and returns the result and the revision.
func maskListMeta(meta string, revisions, tokens *regexp.Regexp, pinnedRV uint64) (string, uint64) {
	revision := uint64(0)
	if found := revisions.FindStringSubmatch(meta); found != nil {
		revision, _ = strconv.ParseUint(found[2], 10, 64)
	}
	meta = revisions.ReplaceAllStringFunc(meta, func(text string) string {
		parts := revisions.FindStringSubmatch(text)
		return parts[1] + maskRevision(parts[2], pinnedRV) + parts[3]
	})
	return tokens.ReplaceAllStringFunc(meta, func(text string) string {
		parts := tokens.FindStringSubmatch(text)
		return parts[1] + MaskToken(parts[2], pinnedRV) + parts[3]
	}), revision
}

func maskRevision(revision string, pinnedRV uint64) string {
	if number, err := strconv.ParseUint(revision, 10, 64); err == nil && number == pinnedRV && pinnedRV != 0 {
		return revision
	}
	return "#"
}

// MaskToken decodes a continue token and strips the optional leading slash of its key. It masks the revision
// unless that equals pinnedRV or is negative (latest).
func MaskToken(token string, pinnedRV uint64) string {
	plain, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil {
		return token
	}
	text := strings.Replace(string(plain), `"start":"/`, `"start":"`, 1)
	return tokenRV.ReplaceAllStringFunc(text, func(rv string) string {
		number := strings.TrimPrefix(rv, `"rv":`)
		if strings.HasPrefix(number, "-") {
			return rv
		}
		return `"rv":` + maskRevision(number, pinnedRV)
	})
}

// Events splits a stream into normalized events. A trailing partial event is kept, so that it is compared.
func Events(contentType string, body []byte) []string {
	if strings.Contains(contentType, "protobuf") {
		return protobufEvents(body)
	}
	var all []string
	for line := range bytes.Lines(body) {
		text := string(line)
		if strings.HasPrefix(text, `{"type":"BOOKMARK"`) {
			if !strings.Contains(text, initialEventsEnd) {
				continue
			}
			text = jsonRevision.ReplaceAllString(text, "${1}#${3}")
		}
		if isTable.MatchString(text) {
			text = jsonAge.ReplaceAllString(text, `"age$1"`)
		}
		if strings.HasPrefix(text, `{"type":"ERROR"`) {
			text = maskMessage(text)
		}
		all = append(all, text)
	}
	return all
}

func protobufEvents(body []byte) []string {
	var all []string
	for len(body) >= 4 {
		length := int(binary.BigEndian.Uint32(body))
		if len(body) < 4+length {
			break
		}
		if text, compared := protobufEvent(body[4 : 4+length]); compared {
			all = append(all, text)
		}
		body = body[4+length:]
	}
	if len(body) > 0 {
		all = append(all, "in part: "+string(body))
	}
	return all
}
