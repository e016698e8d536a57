// Tests of normalization and rulings.

package compare

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
)

const (
	jsonKind     = "application/json"
	protobufKind = "application/vnd.kubernetes.protobuf"
)

func okResponse(kind, body string) Response {
	return Response{Status: http.StatusOK, Header: http.Header{"Content-Type": {kind}}, Body: []byte(body), Ended: true}
}

func streamResponse(kind, body string) Response {
	s := okResponse(kind, body)
	s.IsStream = true
	return s
}

func errorResponse(code int, kind, body string) Response {
	s := okResponse(kind, body)
	s.Status = code
	return s
}

func token(rv int, start string) string {
	return base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"v":"meta.k8s.io/v1","rv":%d,"start":"%s\u0000"}`, rv, start))
}

// TestMaskedDifferencesAreIgnored checks pairs of responses that are equal after normalization.
func TestMaskedDifferencesAreIgnored(t *testing.T) {
	const item = `{"metadata":{"name":"a","resourceVersion":"3"}}`
	for name, pair := range map[string][2]Response{
		"a list's revision":              {okResponse(jsonKind, `{"kind":"PodList","metadata":{"resourceVersion":"7"},"items":[`+item+`]}`), okResponse(jsonKind, `{"kind":"PodList","metadata":{"resourceVersion":"8"},"items":[`+item+`]}`)},
		"metadata at the end":            {okResponse(jsonKind, `{"items":[`+item+`],"metadata":{"resourceVersion":"7"}}`), okResponse(jsonKind, `{"items":[`+item+`],"metadata":{"resourceVersion":"8"}}`)},
		"the slash of a token":           {okResponse(jsonKind, `{"metadata":{"resourceVersion":"7","continue":"`+token(7, "/a/b")+`"},"items":[]}`), okResponse(jsonKind, `{"metadata":{"resourceVersion":"9","continue":"`+token(9, "a/b")+`"},"items":[]}`)},
		"YAML":                           {okResponse("application/yaml", "apiVersion: v1\nitems: []\nmetadata:\n  resourceVersion: \"7\"\n"), okResponse("application/yaml", "apiVersion: v1\nitems: []\nmetadata:\n  resourceVersion: \"8\"\n")},
		"protobuf":                       {okResponse(protobufKind, protobufPods("7", token(7, "/a"))), okResponse(protobufKind, protobufPods("18", token(18, "a")))},
		"ages in a Table":                {okResponse(jsonKind, `{"kind":"Table","metadata":{"resourceVersion":"7"},"rows":[{"cells":["a","5m"]}]}`), okResponse(jsonKind, `{"kind":"Table","metadata":{"resourceVersion":"7"},"rows":[{"cells":["a","5m1s"]}]}`)},
		"current revision in an error":   {errorResponse(504, jsonKind, `{"message":"Too large resource version: 99, current: 7"}`), errorResponse(504, jsonKind, `{"message":"Too large resource version: 99, current: 8"}`)},
		"oldest revision in an error":    {streamResponse(jsonKind, `{"type":"ERROR","object":{"message":"too old resource version: 1 (7)"}}`), streamResponse(jsonKind, `{"type":"ERROR","object":{"message":"too old resource version: 1 (9)"}}`)},
		"periodic bookmarks":             {streamResponse(jsonKind, `{"type":"BOOKMARK","object":{"metadata":{"resourceVersion":"7"}}}`+"\n"), streamResponse(jsonKind, "")},
		"initial-events-end":             {streamResponse(jsonKind, endAt("7")), streamResponse(jsonKind, endAt("8"))},
		"initial-events-end in protobuf": {streamResponse(protobufKind, frame("BOOKMARK", initialEventsEnd+"7")), streamResponse(protobufKind, frame("BOOKMARK", initialEventsEnd+"8"))},
		"bookmarks in protobuf":          {streamResponse(protobufKind, frame("BOOKMARK", "7")), streamResponse(protobufKind, "")},
	} {
		if differences := Differences(Normalize(pair[0], 0), Normalize(pair[1], 0)); len(differences) > 0 {
			t.Errorf("%s: %v", name, differences)
		}
	}
}

func TestLastModifiedMayBeAnyTimeButNotMissing(t *testing.T) {
	modified := func(at ...string) Normalized {
		return Normalize(Response{Header: http.Header{"Last-Modified": at}}, 0)
	}
	want := modified("Tue, 29 Dec 2026 10:29:55 GMT")
	if differences := Differences(want, modified("Tue, 29 Dec 2026 10:29:56 GMT")); len(differences) > 0 {
		t.Error(differences)
	}
	if len(Differences(want, modified())) == 0 {
		t.Error("a missing header is not reported")
	}
}

// TestOtherDifferencesAreReported checks pairs of responses that must still differ after normalization.
func TestOtherDifferencesAreReported(t *testing.T) {
	list := func(text string) Response { return okResponse(jsonKind, text) }
	for name, pair := range map[string][2]Response{
		"the status":                {okResponse(jsonKind, "{}"), errorResponse(404, jsonKind, "{}")},
		"a header":                  {okResponse(jsonKind, "{}"), okResponse(jsonKind+"; charset=utf-8", "{}")},
		"an object's revision":      {list(`{"kind":"Pod","metadata":{"resourceVersion":"7"}}`), list(`{"kind":"Pod","metadata":{"resourceVersion":"8"}}`)},
		"an item's revision":        {list(`{"metadata":{"resourceVersion":"7"},"items":[{"metadata":{"resourceVersion":"3"}}]}`), list(`{"metadata":{"resourceVersion":"7"},"items":[{"metadata":{"resourceVersion":"4"}}]}`)},
		"no revision":               {list(`{"metadata":{"resourceVersion":"7"},"items":[]}`), list(`{"metadata":{},"items":[]}`)},
		"the key of a token":        {list(`{"metadata":{"continue":"` + token(7, "a") + `"},"items":[]}`), list(`{"metadata":{"continue":"` + token(7, "b") + `"},"items":[]}`)},
		"the newest in a token":     {list(`{"metadata":{"continue":"` + token(7, "a") + `"},"items":[]}`), list(`{"metadata":{"continue":"` + token(-1, "a") + `"},"items":[]}`)},
		"how many remain":           {list(`{"metadata":{"remainingItemCount":1},"items":[]}`), list(`{"metadata":{"remainingItemCount":2},"items":[]}`)},
		"white space":               {list(`{"metadata":{},"items":[]}`), list(`{"metadata": {},"items":[]}`)},
		"an age that is no Table's": {list(`{"kind":"ConfigMap","data":{"a":"5m"}}`), list(`{"kind":"ConfigMap","data":{"a":"6m"}}`)},
		"an event more":             {streamResponse(jsonKind, "{\"type\":\"ADDED\"}\n"), streamResponse(jsonKind, "{\"type\":\"ADDED\"}\n{\"type\":\"ADDED\"}\n")},
		"initial-events-end":        {streamResponse(jsonKind, endAt("7")), streamResponse(jsonKind, "")},
		"half an event":             {streamResponse(protobufKind, frame("ADDED", "a")), streamResponse(protobufKind, frame("ADDED", "a")[:9])},
		"an object in protobuf":     {streamResponse(protobufKind, frame("ADDED", "a")), streamResponse(protobufKind, frame("ADDED", "b"))},
		"items in protobuf":         {okResponse(protobufKind, protobufPods("7", "")), okResponse(protobufKind, protobufPods("7", "")+"x")},
		"who ended it":              {streamResponse(jsonKind, ""), func() Response { s := streamResponse(jsonKind, ""); s.Ended = false; return s }()},
	} {
		if differences := Differences(Normalize(pair[0], 0), Normalize(pair[1], 0)); len(differences) == 0 {
			t.Errorf("%s: no difference reported", name)
		}
	}
}

// TestPinnedRevisionIsCompared checks that a revision specified by the request is not masked.
func TestPinnedRevisionIsCompared(t *testing.T) {
	at := func(rv int) Normalized {
		body := fmt.Sprintf(`{"metadata":{"resourceVersion":"%d","continue":%q},"items":[]}`, rv, token(rv, "a"))
		return Normalize(okResponse(jsonKind, body), 7)
	}
	if at(7).Revision != 7 || len(Differences(at(7), at(7))) > 0 {
		t.Error("a list differs from itself")
	}
	if len(Differences(at(7), at(8))) == 0 {
		t.Error("a different revision was not reported")
	}
}

func TestRulings(t *testing.T) {
	table := "# comment\nname\tselector=\t^200 \t^200 \t\"extra\":1,\t-\tits reason\nother\tshard=\t^500 \t^400 \t-\t-\tits reason\nheaders\tgzip\t-\t-\t-\tVary\tits reason"
	rulings, err := ParseRulings(table)
	if err != nil || len(rulings) != 3 {
		t.Fatalf("%v, %v", rulings, err)
	}
	more := Normalize(okResponse(jsonKind, `{"extra":1,"a":1}`), 0)
	plain := Normalize(okResponse(jsonKind, `{"a":1}`), 0)
	otherwise := Normalize(okResponse(jsonKind, `{"extra":1,"a":2}`), 0)
	varying := Normalize(okResponse(jsonKind, `{"a":1}`), 0)
	varying.Headers["Vary"] = "Accept"
	for _, c := range []struct {
		ruling    int
		request   string
		want, got Normalized
		allowed   bool
	}{
		{0, "GET /?selector=x", plain, more, true},
		{0, "GET /", plain, more, false},
		{0, "GET /?selector=x", plain, otherwise, false},
		{1, "GET /?shard=x", Normalize(errorResponse(500, jsonKind, "{}"), 0), Normalize(errorResponse(400, jsonKind, "{}"), 0), true},
		{1, "GET /?shard=x", Normalize(errorResponse(500, jsonKind, "{}"), 0), plain, false},
		{2, "GET / gzip", plain, varying, true},
		{2, "GET / gzip", more, varying, false},
	} {
		if rulings[c.ruling].Allows(c.request, c.want, c.got) != c.allowed {
			t.Errorf("%+v", c)
		}
	}
	for _, table := range []string{"too\tfew", "a\t(\t-\t-\t-\t-\treason", "a\t-\t-\t-\t-\t-\t"} {
		if _, err := ParseRulings(table); err == nil {
			t.Errorf("%q was accepted", table)
		}
	}
}

func TestIsWatch(t *testing.T) {
	for path, is := range map[string]bool{
		"/api/v1/pods":                                 false,
		"/api/v1/pods?watch=1":                         true,
		"/api/v1/pods?watch":                           true,
		"/api/v1/pods?watch=0":                         false,
		"/api/v1/pods?watch=False":                     false,
		"/api/v1/pods?%77atch=1":                       true,
		"/api/v1/watch/pods":                           true,
		"/api/v1/watch":                                false,
		"/apis/apps/v1/watch/deployments?watch=0":      true,
		"/api/v1/namespaces/a/pods/web?watch=1":        false,
		"/api/v1/namespaces/a?watch=1":                 false,
		"/api/v1/namespaces/a/pods/?watch=1":           true,
		"/api/v1/namespaces?watch=1":                   true,
		"/apis/apps/v1/namespaces/a/deployments?watch": true,
		"/version?watch=1":                             false,
	} {
		if (Request{Path: path}).IsWatch() != is {
			t.Errorf("%s: %v", path, !is)
		}
	}
}

// TestKindOf checks KindOf on JSON and protobuf responses and streams.
func TestKindOf(t *testing.T) {
	object := func(version, kind string) string {
		typeMeta := append(bytesField(typeMetaVersion, []byte(version)), bytesField(typeMetaKind, []byte(kind))...)
		return string(protobufStart) + string(bytesField(envelopeType, typeMeta))
	}
	event := func(kind, object string) string {
		event := append(bytesField(eventType, []byte(kind)), bytesField(eventObject, bytesField(extensionRaw, []byte(object)))...)
		return string(binary.BigEndian.AppendUint32(nil, uint32(len(event)))) + string(event)
	}
	failure := `{"type":"ERROR","object":{"kind":"Status","apiVersion":"v1"}}` + "\n"
	for want, s := range map[Kind]Response{
		{"v1", "Pod"}:              okResponse(jsonKind, `{"apiVersion":"v1","items":[{"kind":"Table"}],"kind":"Pod"}`),
		{"v1", "PodList"}:          okResponse(protobufKind, object("v1", "PodList")),
		{"meta.k8s.io/v1", "Part"}: streamResponse(jsonKind, failure+`{"type":"ADDED","object":{"kind":"Part","apiVersion":"meta.k8s.io/v1"}}`+"\n"),
		{"v2", "Part"}:             streamResponse(protobufKind+";stream=watch", event("ERROR", object("v1", "Status"))+event("ADDED", object("v2", "Part"))),
		{}:                         streamResponse(jsonKind, failure),
	} {
		if got, isKnown := KindOf(s); got != want || isKnown != (want != Kind{}) {
			t.Errorf("%+v, want %+v", got, want)
		}
	}
}

func TestDecompressMultiMemberGzip(t *testing.T) {
	var body bytes.Buffer
	for _, part := range []string{"one ", "two"} {
		member := gzip.NewWriter(&body)
		member.Write([]byte(part))
		member.Close()
	}
	header := http.Header{"Content-Encoding": {"gzip"}}
	if plain, err := decompress(header, body.Bytes()); err != nil || string(plain) != "one two" {
		t.Errorf("%q, %v", plain, err)
	}
	if plain, err := decompress(header, body.Bytes()[:body.Len()-3]); err != nil || !strings.HasPrefix(string(plain), "one ") {
		t.Errorf("%q, %v", plain, err)
	}
	if _, err := decompress(header, []byte("plain")); err == nil {
		t.Error("invalid gzip was accepted")
	}
}

func endAt(rv string) string {
	return `{"type":"BOOKMARK","object":{"metadata":{"resourceVersion":"` + rv + `","annotations":{"` + initialEventsEnd + `":"true"}}}}` + "\n"
}

func bytesField(number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), value)
}

func protobufPods(rv, token string) string {
	meta := append(bytesField(metaRevision, []byte(rv)), bytesField(metaContinue, []byte(token))...)
	raw := append(bytesField(listMeta, meta), bytesField(2, []byte("an item"))...)
	envelope := append(bytesField(envelopeType, bytesField(typeMetaKind, []byte("PodList"))), bytesField(envelopeRaw, raw)...)
	return string(protobufStart) + string(envelope)
}

func frame(kind, content string) string {
	object := append(bytes.Clone(protobufStart), bytesField(envelopeRaw, []byte(content))...)
	event := append(bytesField(eventType, []byte(kind)), bytesField(eventObject, bytesField(extensionRaw, object))...)
	return string(binary.BigEndian.AppendUint32(nil, uint32(len(event)))) + string(event)
}
