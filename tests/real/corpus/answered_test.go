// Checks of the response source and of list freshness.

package corpus

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/compare"
)

// readPath matches an unambiguous resource path and captures the group, version, resource and name.
var readPath = regexp.MustCompile(`^/(?:api|apis/([^/]+))/(v[^/]+)(?:/watch)?(?:/namespaces/[a-z0-9-]+)?/([a-z]+)(?:/([a-z0-9.-]+))?/?$`)

// checkSource describes a request that was forwarded although a mirror had to serve it, or returns "". A mirror
// must serve lists, watches and gets with a resourceVersion whenever upstream returns objects of a mirrored
// resource in a supported encoding and weir can authorize the client, unless the request has an unknown part.
// It also describes an invalid read that weir has rejected itself although it has no shard selector.
func (p *comparer) checkSource(ctx context.Context, r row, request compare.Request, pair responsePair) string {
	by := pair.got.Header.Get(client.AnsweredByHeader)
	isInvalid := pair.got.Status == http.StatusBadRequest || pair.got.Status == http.StatusUnprocessableEntity
	if !p.weir.Plain && isInvalid && client.FromMirror(pair.got.Header) && !strings.Contains(request.Path, "shardSelector") {
		return fmt.Sprintf("answered by %q, want upstream's own error", by)
	}
	if p.weir.Plain || client.FromMirror(pair.got.Header) || !p.isMirrored(r, request) {
		return ""
	}
	served, err := p.projectionOf(ctx, r, pair.want)
	if err != nil {
		return err.Error()
	}
	if served == noObjects {
		return ""
	}
	// For Events, weir checks the encoding before the options.
	isEvents := strings.Contains(request.Path, "/events")
	if isEvents && by == "passed; encoding" && !served.hasMirror(request) {
		return ""
	}
	if want := sourceIfUnknown(request); want != "" {
		if by != want {
			return fmt.Sprintf("answered by %q, want %q", by, want)
		}
		return ""
	}
	// No bookmark brings a mirror of Events to a revision after its last Event, and a comparison proves only the latest state.
	isBeyondEvents := isEvents && namedRV(request) > lastEventRV
	if isBeyondEvents && (by == "passed; freshness" || by == "passed; not reached yet") {
		return ""
	}
	switch by {
	case "passed; too old":
		if isBefore(request, fullHistoryRV) {
			return ""
		}
	case "passed; not reached yet":
		// Fetching one object costs upstream no more than reporting its revision.
		if isGet(request) || !request.IsWatch() && isOneObject(request) {
			return ""
		}
	case "passed; encoding":
		if !served.hasMirror(request) {
			return ""
		}
	}
	return fmt.Sprintf("answered by %q, want the mirror", by)
}

// TestWrongResponseSourceIsDetected checks checkSource on forwarded requests that a mirror must and need not serve.
func TestWrongResponseSourceIsDetected(t *testing.T) {
	if plane.Weir.Plain {
		t.Skip("no mirror in plain mode")
	}
	p := newComparer(t)
	const pods, partialPods = "/api/v1/pods?resourceVersion=0", `{"kind":"PartialObjectMetadataList","apiVersion":"meta.k8s.io/v1"}`
	const table, wholePods = `{"kind":"Table","apiVersion":"meta.k8s.io/v1"}`, `{"kind":"PodList","apiVersion":"v1"}`
	for _, c := range []struct {
		path, media, accept, body string
		reason                    string
		isWrong                   bool
	}{
		{pods, "application/json", "", wholePods, "encoding", true},
		{pods, "application/json", partial, partialPods, "encoding", true},
		{pods + "&fieldSelector=metadata.name%3Da", "application/json", partial, partialPods, "encoding", true},
		{pods + "&fieldSelector=spec.nodeName%3Da", "application/json", partial, partialPods, "encoding", false},
		{pods + "&fieldSelector=spec.nodeName%3Da", "application/json", partial, partialPods, "freshness", true},
		{pods, "application/json", tables, table, "encoding", true},
		{pods + "&includeObject=Object", "application/json", tables, table, "encoding", false},
		{"/api/v1/secrets?resourceVersion=0", "application/json", tables, table, "encoding", false},
		{"/api/v1/namespaces/orchard/pods/web?resourceVersion=0", "application/json", tables, table, "encoding", false},
		{pods, "application/json", "v1beta1", `{"kind":"PartialObjectMetadataList","apiVersion":"meta.k8s.io/v1beta1"}`, "encoding", false},
		{pods, "application/json", "", wholePods, "options", true},
		{pods + "&later=1", "application/json", "", wholePods, "options", false},
		{pods + "&later=1", "application/json", "", wholePods, "loading", true},
		{pods + "&later=1&includeObject=Object", "application/json", tables, table, "encoding", true},
		{pods + "&later=1&shardSelector=x", "application/json", "", wholePods, "options", true},
		{pods, "application/json", "application/json;later=1", wholePods, "encoding", false},
		{pods, "application/json", "application/json;drop=metadata.managedFields", wholePods, "encoding", true},
		{pods, protobuf, protobuf, "k8s\x00\x0a\x0d\x0a\x02v1\x12\x07PodList", "encoding", true},
		{"/api/v1/pods?watch=1&timeoutSeconds=1", protobuf + ";stream=watch", protobuf, "", "loading", true},
		{"/api/v1/pods?watch=1&timeoutSeconds=1", "application/json", partial, "", "encoding", true},
		{"/api/v1/pods?watch=1&timeoutSeconds=1", "application/json", tables, "", "encoding", true},
		{"/api/v1/events?resourceVersion=0", "application/json", "", `{"kind":"EventList","apiVersion":"v1"}`, "not mirrored", true},
		{"/api/v1/events", "application/json", "", `{"kind":"EventList","apiVersion":"v1"}`, "freshness", true},
		{"/api/v1/podtemplates?resourceVersion=0", "application/json", "", `{"kind":"PodTemplateList","apiVersion":"v1"}`, "not mirrored", false},
	} {
		r := row{id: t.Name(), method: http.MethodGet, path: c.path, auth: "admin", header: http.Header{"Accept": {c.accept}}}
		request := compare.Request{Method: r.method, Path: r.path, Header: r.header}
		want := compare.Response{Status: http.StatusOK, Header: http.Header{"Content-Type": {c.media}}, Body: []byte(c.body), IsStream: request.IsWatch()}
		got := compare.Response{Header: http.Header{client.AnsweredByHeader: {"passed; " + c.reason}}}
		if problem := p.checkSource(t.Context(), r, request, responsePair{want: want, got: got}); (problem != "") != c.isWrong {
			t.Errorf("%s as %s, passed for %s: %q", c.path, c.accept, c.reason, problem)
		}
	}
}

func (p *comparer) isMirrored(r row, request compare.Request) bool {
	path, _, _ := strings.Cut(request.Path, "?")
	parts := readPath.FindStringSubmatch(path)
	if parts == nil || r.method != http.MethodGet || r.auth == "none" {
		return false
	}
	if query, err := url.QueryUnescape(r.path); err == nil && !utf8.ValidString(query) {
		return false // an access review cannot express invalid UTF-8
	}
	for name := range r.header {
		if strings.HasPrefix(name, "Impersonate") || name == "Authorization" {
			return false
		}
	}
	resource := parts[3]
	if parts[1] != "" {
		resource += "." + parts[1]
	}
	if !slices.Contains(p.mirrored, resource) {
		return false
	}
	if oldByName.MatchString(path) {
		return false // a deprecated watch path with a name but no namespace
	}
	if parts[3] == "events" {
		return !isGet(request) && request.Option("shardSelector") == ""
	}
	return !isGet(request) || request.Option("resourceVersion") != ""
}

var oldByName = regexp.MustCompile(`/v[^/]+/watch/[a-z]+/[^/]+/?$`)

func isGet(request compare.Request) bool {
	path, _, _ := strings.Cut(request.Path, "?")
	parts := readPath.FindStringSubmatch(path)
	return parts != nil && parts[4] != "" && !request.IsWatch()
}

// isBefore reports whether the request specifies a revision below bound.
func isBefore(request compare.Request, bound uint64) bool {
	revision := namedRV(request)
	return revision != 0 && revision < bound
}

// namedRV returns the revision in the request's continue token or resourceVersion, or 0.
func namedRV(request compare.Request) uint64 {
	named, _ := strconv.ParseUint(request.Option("resourceVersion"), 10, 64)
	return cmp.Or(exactRV(request), named)
}

// highestServed returns the highest revision that the request's mirror has served so far.
func (p *comparer) highestServed(request compare.Request) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.servedRVs[mirrorKey(request)]
}

// mirrorKey identifies the mirror that serves a request. Each encoding has its own, which advances
// independently.
func mirrorKey(request compare.Request) string {
	path, _, _ := strings.Cut(request.Path, "?")
	return path + " as " + request.Header.Get("Accept")
}

// checkStaleness reports stale lists: a consistent list older than upstream's preceding one, or a list older than
// a revision that the same mirror has already served.
func (p *comparer) checkStaleness(request compare.Request, responses responsePair, floor uint64) []string {
	revision := responses.gotNormalized.Revision
	if responses.got.IsStream || responses.got.Status != http.StatusOK || revision == 0 || exactRV(request) != 0 || request.Option("continue") != "" {
		return nil
	}
	var problems []string
	isFresh := request.Option("resourceVersion") == ""
	if isFresh && revision < responses.wantNormalized.Revision {
		problems = append(problems, fmt.Sprintf("list at %d, upstream was at %d before", revision, responses.wantNormalized.Revision))
	}
	if !client.FromMirror(responses.got.Header) {
		return problems
	}
	if revision < floor {
		problems = append(problems, fmt.Sprintf("list at %d after a list at %d", revision, floor))
	}
	if responses.got.Header.Get(client.AnsweredByHeader) == "mirror; comparison" {
		return problems // the content is the mirror's, but the revision is ahead of it
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.servedRVs[mirrorKey(request)] = max(p.servedRVs[mirrorKey(request)], revision)
	return problems
}
