// A field that is used right after its definition.

package ordinary

import (
	"bytes"
	"fmt"
	"net/http"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"

// kettles is a definition whose objects have one field.
func kettles(group, field string) string {
	return fmt.Sprintf(`{"metadata":{"name":"kettles.%s"},"spec":{"group":%[1]q,"scope":"Cluster",
		"names":{"plural":"kettles","kind":"Kettle"},"versions":[{"name":"v1","served":true,"storage":true,
		"schema":{"openAPIV3Schema":{"type":"object","properties":{%q:{"type":"string"}}}}}]}}`, group, field)
}

// writeUntil repeats a write until the response has the text, and returns the object.
func writeUntil(t *testing.T, c *client.Client, method, path, body, text string) (object client.Object) {
	t.Helper()
	wait.Eventually(t, "the apiserver accepts "+body, waitTimeout, func() error {
		response, err := c.Write(t.Context(), method, path, []byte(body))
		if err != nil || !bytes.Contains(response.Body, []byte(text)) {
			return fmt.Errorf("%v %s", err, response.Body)
		}
		object, err = client.ParseObject(response.Body)
		return err
	})
	return object
}

// TestNewFieldIsNeverPruned writes at each apiserver in turn, so that one of them is not the feed's. Each change of
// the definition ends open watches as it does at the apiserver.
func TestNewFieldIsNeverPruned(t *testing.T) {
	inBothTopologies(t, nil, func(t *testing.T, name string, weir *cluster.Weir) {
		group := name + ".weir.test"
		path := "/apis/" + group + "/v1/kettles"
		through := admin(t, weir.Endpoint(0))
		apiservers := []*client.Client{admin(t, shared.A.Direct()), admin(t, shared.B.Direct())}
		create(t, apiservers[0], definitions, kettles(group, "size"))
		for n, direct := range apiservers {
			body := fmt.Sprintf(`{"apiVersion":"%s/v1","kind":"Kettle","metadata":{"name":"k%d"}}`, group, n)
			writeUntil(t, direct, http.MethodPost, path, body, "uid")
		}
		for n, direct := range apiservers {
			// The second write can only reach the mirror as an event, which shows that the feed has a watch.
			for step := range 2 {
				label := fmt.Sprintf(`{"metadata":{"labels":{"step":"%d-%d"}}}`, n, step)
				awaitMirrored(t, through, path, writeUntil(t, direct, http.MethodPatch, path+"/k0", label, "step"), "step")
			}
			stream := watchMirror(t, through, path)
			field := fmt.Sprintf(`"field%d":"set"`, n)
			writeUntil(t, direct, http.MethodPatch, definitions+"/kettles."+group, kettles(group, fmt.Sprint("field", n)), "uid")
			// An apiserver that has not learned of the field prunes it for its direct clients too.
			writeUntil(t, apiservers[1-n], http.MethodPatch, path+"/k0?dryRun=All", "{"+field+"}", field)
			awaitMirrored(t, through, path, writeUntil(t, direct, http.MethodPatch, path+"/k0", "{"+field+"}", field), field)
			assertCleanEnd(t, stream)
		}
	})
}

// watchMirror opens a watch of a mirror, and reads its initial events: a change of the definition would abort those.
func watchMirror(t *testing.T, through *client.Client, path string) (stream *client.Stream) {
	t.Helper()
	wait.Eventually(t, "a mirror serves a watch", waitTimeout, func() error {
		stream = through.MustWatch(t, path+"?resourceVersion=0&"+streaming)
		if !client.FromMirror(stream.Header) {
			stream.Close()
			return fmt.Errorf("answered by %q", stream.Header.Get(client.AnsweredByHeader))
		}
		return nil
	})
	initialEvents(t, stream)
	return stream
}

func assertCleanEnd(t *testing.T, stream *client.Stream) {
	t.Helper()
	events, err := stream.ReadAll(waitTimeout)
	if err != nil {
		t.Errorf("the watch has no clean end: %v", err)
	}
	for _, event := range events {
		if event.Type == "ERROR" {
			t.Errorf("the watch ends with %s", event.Line)
		}
	}
}

// awaitMirrored reads in every way until the mirror has a version of an object. No response may have it without the text.
func awaitMirrored(t *testing.T, through *client.Client, path string, written client.Object, text string) {
	t.Helper()
	hasVersion := func(query string, raw []byte) bool {
		object, _ := client.ParseObject(raw)
		isVersion := object.Key() == written.Key() && object.RV() == written.RV()
		if isVersion && !bytes.Contains(raw, []byte(text)) {
			t.Fatalf("%q lacks %s: %s", query, text, raw)
		}
		return isVersion
	}
	// A shard selector takes a proof, however small the list is.
	const proved = "timeout=1s&shardSelector=shardRange(object.metadata.uid,%270x0%27,%270x10000000000000000%27)"
	wait.Eventually(t, "the mirror has "+text, waitTimeout, func() error {
		isMirrored := false
		for _, query := range []string{"resourceVersion=0", "", proved} {
			response := through.Must(t, client.Request{Path: path + "?" + query})
			list, _ := client.ParseList(response.Body)
			if len(list.Items) > 0 && hasVersion(query, list.Items[0]) && query == "resourceVersion=0" {
				isMirrored = client.FromMirror(response.Header)
			}
		}
		for _, query := range []string{streaming, "watch=1&resourceVersion=0"} {
			if stream, err := through.Watch(t.Context(), path+"?"+query); err == nil {
				event, _ := stream.Next(waitTimeout)
				stream.Close()
				hasVersion(query, event.Object)
			}
		}
		if !isMirrored {
			return fmt.Errorf("no mirror has served revision %d", written.RV())
		}
		return nil
	})
}
