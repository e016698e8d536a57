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

func answer(kind, body string) Sighting {
	return Sighting{Status: http.StatusOK, Header: http.Header{"Content-Type": {kind}}, Body: []byte(body), Ended: true}
}

func streamed(kind, body string) Sighting {
	s := answer(kind, body)
	s.IsStream = true
	return s
}

func refused(code int, kind, body string) Sighting {
	s := answer(kind, body)
	s.Status = code
	return s
}

func token(rv int, start string) string {
	return base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"v":"meta.k8s.io/v1","rv":%d,"start":"%s\u0000"}`, rv, start))
}

// TestWhatMayDiffer checks pairs of responses that are equal after normalization.
func TestWhatMayDiffer(t *testing.T) {
	const item = `{"metadata":{"name":"a","resourceVersion":"3"}}`
	for name, pair := range map[string][2]Sighting{
		"a list's revision":         {answer(jsonKind, `{"kind":"PodList","metadata":{"resourceVersion":"7"},"items":[`+item+`]}`), answer(jsonKind, `{"kind":"PodList","metadata":{"resourceVersion":"8"},"items":[`+item+`]}`)},
		"metadata at the end":       {answer(jsonKind, `{"items":[`+item+`],"metadata":{"resourceVersion":"7"}}`), answer(jsonKind, `{"items":[`+item+`],"metadata":{"resourceVersion":"8"}}`)},
		"the slash of a token":      {answer(jsonKind, `{"metadata":{"resourceVersion":"7","continue":"`+token(7, "/a/b")+`"},"items":[]}`), answer(jsonKind, `{"metadata":{"resourceVersion":"9","continue":"`+token(9, "a/b")+`"},"items":[]}`)},
		"YAML":                      {answer("application/yaml", "apiVersion: v1\nitems: []\nmetadata:\n  resourceVersion: \"7\"\n"), answer("application/yaml", "apiVersion: v1\nitems: []\nmetadata:\n  resourceVersion: \"8\"\n")},
		"protobuf":                  {answer(protobufKind, protobufPods("7", token(7, "/a"))), answer(protobufKind, protobufPods("18", token(18, "a")))},
		"ages in a Table":           {answer(jsonKind, `{"kind":"Table","metadata":{"resourceVersion":"7"},"rows":[{"cells":["a","5m"]}]}`), answer(jsonKind, `{"kind":"Table","metadata":{"resourceVersion":"7"},"rows":[{"cells":["a","5m1s"]}]}`)},
		"how far a server is":       {refused(504, jsonKind, `{"message":"Too large resource version: 99, current: 7"}`), refused(504, jsonKind, `{"message":"Too large resource version: 99, current: 8"}`)},
		"where a window begins":     {streamed(jsonKind, `{"type":"ERROR","object":{"message":"too old resource version: 1 (7)"}}`), streamed(jsonKind, `{"type":"ERROR","object":{"message":"too old resource version: 1 (9)"}}`)},
		"bookmarks by the clock":    {streamed(jsonKind, `{"type":"BOOKMARK","object":{"metadata":{"resourceVersion":"7"}}}`+"\n"), streamed(jsonKind, "")},
		"the end of a state":        {streamed(jsonKind, endAt("7")), streamed(jsonKind, endAt("8"))},
		"the end of it in protobuf": {streamed(protobufKind, frame("BOOKMARK", endOfState+"7")), streamed(protobufKind, frame("BOOKMARK", endOfState+"8"))},
		"bookmarks in protobuf":     {streamed(protobufKind, frame("BOOKMARK", "7")), streamed(protobufKind, "")},
	} {
		if faults := Differences(Normalize(pair[0], 0), Normalize(pair[1], 0)); len(faults) > 0 {
			t.Errorf("%s: %v", name, faults)
		}
	}
}

// TestWhatMayNot checks pairs of responses that must still differ after normalization.
func TestWhatMayNot(t *testing.T) {
	list := func(text string) Sighting { return answer(jsonKind, text) }
	for name, pair := range map[string][2]Sighting{
		"the status":                {answer(jsonKind, "{}"), refused(404, jsonKind, "{}")},
		"a header":                  {answer(jsonKind, "{}"), answer(jsonKind+"; charset=utf-8", "{}")},
		"an object's revision":      {list(`{"kind":"Pod","metadata":{"resourceVersion":"7"}}`), list(`{"kind":"Pod","metadata":{"resourceVersion":"8"}}`)},
		"an item's revision":        {list(`{"metadata":{"resourceVersion":"7"},"items":[{"metadata":{"resourceVersion":"3"}}]}`), list(`{"metadata":{"resourceVersion":"7"},"items":[{"metadata":{"resourceVersion":"4"}}]}`)},
		"no revision":               {list(`{"metadata":{"resourceVersion":"7"},"items":[]}`), list(`{"metadata":{},"items":[]}`)},
		"the key of a token":        {list(`{"metadata":{"continue":"` + token(7, "a") + `"},"items":[]}`), list(`{"metadata":{"continue":"` + token(7, "b") + `"},"items":[]}`)},
		"the newest in a token":     {list(`{"metadata":{"continue":"` + token(7, "a") + `"},"items":[]}`), list(`{"metadata":{"continue":"` + token(-1, "a") + `"},"items":[]}`)},
		"how many remain":           {list(`{"metadata":{"remainingItemCount":1},"items":[]}`), list(`{"metadata":{"remainingItemCount":2},"items":[]}`)},
		"white space":               {list(`{"metadata":{},"items":[]}`), list(`{"metadata": {},"items":[]}`)},
		"an age that is no Table's": {list(`{"kind":"ConfigMap","data":{"a":"5m"}}`), list(`{"kind":"ConfigMap","data":{"a":"6m"}}`)},
		"an event more":             {streamed(jsonKind, "{\"type\":\"ADDED\"}\n"), streamed(jsonKind, "{\"type\":\"ADDED\"}\n{\"type\":\"ADDED\"}\n")},
		"the end of a state":        {streamed(jsonKind, endAt("7")), streamed(jsonKind, "")},
		"half an event":             {streamed(protobufKind, frame("ADDED", "a")), streamed(protobufKind, frame("ADDED", "a")[:9])},
		"an object in protobuf":     {streamed(protobufKind, frame("ADDED", "a")), streamed(protobufKind, frame("ADDED", "b"))},
		"items in protobuf":         {answer(protobufKind, protobufPods("7", "")), answer(protobufKind, protobufPods("7", "")+"x")},
		"who ended it":              {streamed(jsonKind, ""), func() Sighting { s := streamed(jsonKind, ""); s.Ended = false; return s }()},
	} {
		if faults := Differences(Normalize(pair[0], 0), Normalize(pair[1], 0)); len(faults) == 0 {
			t.Errorf("%s is no difference", name)
		}
	}
}

// TestPinned checks that a revision specified by the request is not masked.
func TestPinned(t *testing.T) {
	at := func(rv int) Normal {
		body := fmt.Sprintf(`{"metadata":{"resourceVersion":"%d","continue":%q},"items":[]}`, rv, token(rv, "a"))
		return Normalize(answer(jsonKind, body), 7)
	}
	if at(7).Revision != 7 || len(Differences(at(7), at(7))) > 0 {
		t.Error("one list is not like itself")
	}
	if len(Differences(at(7), at(8))) == 0 {
		t.Error("another revision is no difference")
	}
}

func TestRulings(t *testing.T) {
	table := "# comment\nname\tselector=\t^200 \t^200 \t\"extra\":1,\t-\tits reason\nother\tshard=\t^500 \t^400 \t-\t-\tits reason\nheaders\tgzip\t-\t-\t-\tVary\tits reason"
	rulings, err := ParseRulings(table)
	if err != nil || len(rulings) != 3 {
		t.Fatalf("%v, %v", rulings, err)
	}
	more := Normalize(answer(jsonKind, `{"extra":1,"a":1}`), 0)
	plain := Normalize(answer(jsonKind, `{"a":1}`), 0)
	otherwise := Normalize(answer(jsonKind, `{"extra":1,"a":2}`), 0)
	varying := Normalize(answer(jsonKind, `{"a":1}`), 0)
	varying.Headers["Vary"] = "Accept"
	for _, c := range []struct {
		ruling    int
		request   string
		want, got Normal
		allowed   bool
	}{
		{0, "GET /?selector=x", plain, more, true},
		{0, "GET /", plain, more, false},
		{0, "GET /?selector=x", plain, otherwise, false},
		{1, "GET /?shard=x", Normalize(refused(500, jsonKind, "{}"), 0), Normalize(refused(400, jsonKind, "{}"), 0), true},
		{1, "GET /?shard=x", Normalize(refused(500, jsonKind, "{}"), 0), plain, false},
		{2, "GET / gzip", plain, varying, true},
		{2, "GET / gzip", more, varying, false},
	} {
		if rulings[c.ruling].Allows(c.request, c.want, c.got) != c.allowed {
			t.Errorf("%+v", c)
		}
	}
	for _, table := range []string{"too\tfew", "a\t(\t-\t-\t-\t-\treason", "a\t-\t-\t-\t-\t-\t"} {
		if _, err := ParseRulings(table); err == nil {
			t.Errorf("%q is taken", table)
		}
	}
}

func TestWatchesAreKnown(t *testing.T) {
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

// TestKindsAreRead checks KindOf on JSON and protobuf responses and streams.
func TestKindsAreRead(t *testing.T) {
	object := func(version, kind string) string {
		said := append(bytesField(typeMetaVersion, []byte(version)), bytesField(typeMetaKind, []byte(kind))...)
		return string(protobufStart) + string(bytesField(envelopeType, said))
	}
	event := func(kind, object string) string {
		event := append(bytesField(eventType, []byte(kind)), bytesField(eventObject, bytesField(extensionRaw, []byte(object)))...)
		return string(binary.BigEndian.AppendUint32(nil, uint32(len(event)))) + string(event)
	}
	failure := `{"type":"ERROR","object":{"kind":"Status","apiVersion":"v1"}}` + "\n"
	for want, s := range map[Kind]Sighting{
		{"v1", "Pod"}:              answer(jsonKind, `{"apiVersion":"v1","items":[{"kind":"Table"}],"kind":"Pod"}`),
		{"v1", "PodList"}:          answer(protobufKind, object("v1", "PodList")),
		{"meta.k8s.io/v1", "Part"}: streamed(jsonKind, failure+`{"type":"ADDED","object":{"kind":"Part","apiVersion":"meta.k8s.io/v1"}}`+"\n"),
		{"v2", "Part"}:             streamed(protobufKind+";stream=watch", event("ERROR", object("v1", "Status"))+event("ADDED", object("v2", "Part"))),
		{}:                         streamed(jsonKind, failure),
	} {
		if got, isKnown := KindOf(s); got != want || isKnown != (want != Kind{}) {
			t.Errorf("%+v, want %+v", got, want)
		}
	}
}

func TestGzipOfManyMembers(t *testing.T) {
	var body bytes.Buffer
	for _, part := range []string{"one ", "two"} {
		member := gzip.NewWriter(&body)
		member.Write([]byte(part))
		member.Close()
	}
	header := http.Header{"Content-Encoding": {"gzip"}}
	if plain, err := decompressed(header, body.Bytes()); err != nil || string(plain) != "one two" {
		t.Errorf("%q, %v", plain, err)
	}
	if plain, err := decompressed(header, body.Bytes()[:body.Len()-3]); err != nil || !strings.HasPrefix(string(plain), "one ") {
		t.Errorf("%q, %v", plain, err)
	}
	if _, err := decompressed(header, []byte("plain")); err == nil {
		t.Error("no gzip is taken for gzip")
	}
}

func endAt(rv string) string {
	return `{"type":"BOOKMARK","object":{"metadata":{"resourceVersion":"` + rv + `","annotations":{"` + endOfState + `":"true"}}}}` + "\n"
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
