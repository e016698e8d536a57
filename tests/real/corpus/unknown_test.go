// Requests with a part to which a later release could give a meaning. A mirror would ignore it, so weir must pass them through.

package corpus

import (
	"encoding/base64"
	"encoding/json"
	"net/url"
	"regexp"
	"strings"

	"weir.dev/tests/real/internal/compare"
)

var (
	knownParameter = regexp.MustCompile(`^(?:allowWatchBookmarks|continue|(?:field|label|shard)Selector|includeObject|limit|pretty|resourceVersion(?:Match)?|sendInitialEvents|timeout(?:Seconds)?|watch)$`)
	// knownMedia matches one clause of an Accept header, without its spaces. It leaves out types other than application.
	knownMedia = regexp.MustCompile(`^application/(?:\*|json|yaml|vnd\.kubernetes\.protobuf)(?:;(?:(?:as|charset|g|pretty|q|stream|sv|v)=[^;]*|drop=metadata\.managedFields|[^;=]*))*$`)
)

// sourceIfUnknown returns the response source that a read with an unknown part must have, or "" for any other read.
func sourceIfUnknown(request compare.Request) string {
	switch {
	case request.Option("shardSelector") != "" && !isGet(request):
		return "" // upstream may ignore the selector, so a mirror serves it all the same
	case hasUnknownParameter(request), hasUnknownTokenField(request):
		return "passed; options"
	case hasUnknownMedia(request):
		return "passed; encoding"
	default:
		return ""
	}
}

func hasUnknownParameter(request compare.Request) bool {
	_, rawQuery, _ := strings.Cut(request.Path, "?")
	query, _ := url.ParseQuery(rawQuery) // the valid pairs are returned beside an error
	for name := range query {
		if !knownParameter.MatchString(name) {
			return true
		}
	}
	return false
}

// hasUnknownTokenField reports whether a list has a continue token with a field that upstream does not write.
func hasUnknownTokenField(request compare.Request) bool {
	plain, err := base64.RawURLEncoding.DecodeString(request.Option("continue"))
	var fields map[string]any
	if err != nil || json.Unmarshal(plain, &fields) != nil || request.IsWatch() || isGet(request) {
		return false
	}
	for name := range fields {
		if name != "v" && name != "rv" && name != "start" {
			return true
		}
	}
	return false
}

func hasUnknownMedia(request compare.Request) bool {
	for clause := range strings.SplitSeq(strings.ReplaceAll(request.Header.Get("Accept"), " ", ""), ",") {
		if strings.HasPrefix(clause, "application/") && !knownMedia.MatchString(clause) {
			return true
		}
	}
	return false
}
