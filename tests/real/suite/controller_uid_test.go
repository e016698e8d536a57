// Tests of the shard selector field object.metadata.controllerUID in every kind of mirror.

package suite

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

var tableEncoding = encoding{name: "Table", list: tableAccept, watch: tableAccept}

// mirrorEncodings has one encoding for each kind of mirror.
var mirrorEncodings = append([]encoding{
	{name: "JSON", list: "application/json", watch: "application/json"},
	tableEncoding,
}, encodings...)

// halfOf is the half of the hash space that a UID is in: 0 or 1.
func halfOf(uid string) int {
	if partition("uid", 2)[0].contains(client.Object{Metadata: client.ObjectMeta{UID: uid}}) {
		return 0
	}
	return 1
}

// ownerIn returns the UID of an owner in a half. No garbage collector runs, so the owner need not exist.
func ownerIn(half int) string {
	for i := 0; ; i++ {
		if uid := fmt.Sprintf("%d-0000-4000-8000-000000000000", i); halfOf(uid) == half {
			return uid
		}
	}
}

// ownedBy is the metadata member for a controller, after an owner in the other half that is not one.
func ownedBy(half int) string {
	const owner = `{"apiVersion":"v1","kind":"Pod","name":"owner","uid":%q,"controller":%t}`
	return fmt.Sprintf(`"ownerReferences":[`+owner+`,`+owner+`]`, ownerIn(1-half), false, ownerIn(half), true)
}

func createObject(t testing.TB, upstream *client.Client, path string, manifest []byte) client.Object {
	t.Helper()
	response, err := upstream.Write(t.Context(), http.MethodPost, path, manifest)
	if err != nil {
		t.Fatal(err)
	}
	object, err := client.ParseObject(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return object
}

// eventTypes opens a watch and returns a function that reads the types of its next events.
func eventTypes(t *testing.T, weir *client.Client, f encoding, path string) func(int) []string {
	var next func() string
	if f == protobufEncoding || f == metadataProtobuf {
		response := watchFrames(t, weir, f, path)
		assertMirror(t, path, response.Header)
		next = func() string {
			frame, err := client.ReadFrame(response.Body)
			if err != nil {
				t.Fatalf("%s as %s: %v", path, f.name, err)
			}
			return frame.Type
		}
	} else {
		stream := watchMirrored(t, weir.WithAccept(f.watch), path)
		next = func() string { return stream.Must(t, waitTimeout).Type }
	}
	return func(count int) (types []string) {
		for range count {
			types = append(types, next())
		}
		return types
	}
}

func TestChildrenAreListedWithTheirController(t *testing.T) {
	t.Parallel()
	requireWeir(t)
	upstream, halves := upstreamClient(t, cluster.AdminToken), partition("controllerUID", 2)
	childName := regexp.MustCompile(`child-\d\d`)
	for _, k := range testResources {
		path := k.collectionPath(createNamespace(t))
		var want [2][]string
		var last client.Object
		for i := range 18 {
			name, owners := fmt.Sprintf("child-%02d", i), `"labels":{}`
			if i%3 < 2 {
				owners = ownedBy(i % 3)
			}
			manifest := fmt.Appendf(nil, `{"apiVersion":%q,"kind":%q,"metadata":{"name":%q,%s}}`, k.apiVersion, k.name, name, owners)
			last = createObject(t, upstream, path, manifest)
			half := i % 3
			if half == 2 {
				half = halfOf(last.Metadata.UID)
			}
			want[half] = append(want[half], name)
		}
		for _, f := range mirrorEncodings {
			if !f.supports(path) || f == tableEncoding && k == gauges {
				continue
			}
			weir := mirrorClientFor(t, f, path)
			awaitMirrorAs(t, weir, f, path, last.RV())
			for half, r := range halves {
				query := fmt.Sprintf("?resourceVersion=%d%s", last.RV(), r.query())
				response := getMirroredAs(t, weir, f.list, path+query)
				// Every encoding holds the names as plain text, and a Table holds each twice.
				got := slices.Compact(childName.FindAllString(string(response.Body), -1))
				if !slices.Equal(got, want[half]) || response.Header.Get(shardHeader) != r.String() {
					t.Errorf("%s as %s in %s: %d %v, want %v", k.plural, f.name, r, response.Status, got, want[half])
				}
			}
		}
	}
}

func TestAdoptionAndReleaseMoveAChildBetweenWatches(t *testing.T) {
	t.Parallel()
	requireWeir(t)
	upstream := upstreamClient(t, cluster.AdminToken)
	path := configMaps.collectionPath(createNamespace(t))
	watches := map[string][]func(int) []string{}
	for _, f := range mirrorEncodings {
		weir := mirrorClientFor(t, f, path)
		for _, r := range partition("controllerUID", 2) {
			watches[f.name] = append(watches[f.name], eventTypes(t, weir, f, path+"?watch=1&resourceVersion=0"+r.query()))
		}
	}
	own := halfOf(createObject(t, upstream, path, configMaps.object("child", "")).Metadata.UID)
	for _, change := range []string{ownedBy(1 - own), `"labels":{"a":"b"}`, `"ownerReferences":null`, ownedBy(own)} {
		write(t, upstream, http.MethodPatch, path+"/child", []byte(`{"metadata":{`+change+`}}`))
	}
	var want [2][]string
	want[own] = []string{"ADDED", "DELETED", "ADDED", "MODIFIED"}
	want[1-own] = []string{"ADDED", "MODIFIED", "DELETED"}
	for name, halves := range watches {
		for half, read := range halves {
			if got := read(len(want[half])); !slices.Equal(got, want[half]) {
				t.Errorf("%s, half %d of a child whose own is %d: %v, want %v", name, half, own, got, want[half])
			}
		}
	}
}
