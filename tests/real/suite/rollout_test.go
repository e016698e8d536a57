// Tests of watches that move from one weir process to its replacement.

package suite

import (
	"fmt"
	"net/http"
	"syscall"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// TestWatchResumesFromBelowTheFirstListOfASibling replaces a process as a Deployment does. The watched resource is
// quiet, so the old process's last bookmark lies below the first list of the new one.
func TestWatchResumesFromBelowTheFirstListOfASibling(t *testing.T) {
	if plane.Weir.Plain || plane.Weir.Fleet != nil {
		t.Skip("the test starts single processes of its own")
	}
	t.Parallel()
	start := func(arguments ...string) *cluster.Weir {
		w, err := plane.StartMeasured(t.Context(), fmt.Sprintf("rollout-%d", nextID.Add(1)), nil, arguments...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(w.Kill)
		return w
	}
	upstream, agent := upstreamClient(t, cluster.AdminToken), uniqueUserAgent(t, "rollout")
	path := fmt.Sprintf("/api/v1/namespaces/%s/podtemplates", createNamespace(t))
	old := start("--preload", "podtemplates,podtemplates:protobuf", "--drain", "1s")
	before := client.New(old.Endpoint(0), cluster.AdminToken, agent)
	listed := parseList(t, getMirrored(t, before, path+"?resourceVersion=0").Body).RV()
	watch := path + "?watch=1&allowWatchBookmarks=true&resourceVersion="
	stream := watchMirrored(t, before, fmt.Sprint(watch, listed))
	createNamespace(t)

	after := client.New(start("--siblings", string(old.Admins()[0])).Endpoint(0), cluster.AdminToken, agent)
	// Without the mirror, a first list would be passed through.
	getMirrored(t, after, path+"?resourceVersion=0")
	if err := old.Process().Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	events, err := stream.ReadAll(waitTimeout)
	if err != nil || len(events) == 0 {
		t.Fatalf("the drained watch ended with %d bookmarks and %v", len(events), err)
	}
	stream = watchMirrored(t, after, fmt.Sprint(watch, events[len(events)-1].Meta().RV()))
	template := `{"metadata":{"name":"next"},"template":{"spec":{"containers":[{"name":"c","image":"i"}]}}}`
	written := write(t, upstream, http.MethodPost, path, []byte(template))
	event := stream.Must(t, waitTimeout)
	for event.Type == "BOOKMARK" {
		event = stream.Must(t, waitTimeout)
	}
	if event.Type != "ADDED" || event.Meta().RV() != written {
		t.Errorf("got %s, want the creation at %d", event.Line, written)
	}
	assertNotForwarded(t, agent)
}
