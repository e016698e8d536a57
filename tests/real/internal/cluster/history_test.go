// Tests that the apiservers retain their watch history.

package cluster

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// TestAPIServerKeepsWatchHistory resumes a watch after the default history window has passed and the ring has filled.
func TestAPIServerKeepsWatchHistory(t *testing.T) {
	modes.SkipUnlessLong(t)
	const (
		path          = "/api/v1/namespaces/default/configmaps"
		defaultWindow = 75 * time.Second
		defaultRing   = 100
	)
	c, err := Start(t.Context(), Options{SingleAPIServer: true, Unseeded: true, NoWeir: true})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	admin := c.Upstream(AdminToken, "history")
	defer admin.Close()
	create := func(n int) client.Object {
		response, err := admin.Write(t.Context(), http.MethodPost, path, fmt.Appendf(nil, `{"metadata":{"name":"m%d"}}`, n))
		if err != nil {
			t.Fatal(err)
		}
		object, err := client.ParseObject(response.Body)
		if err != nil {
			t.Fatal(err)
		}
		return object
	}
	from := create(0).Metadata.ResourceVersion
	create(1)
	wait.Sleep(t.Context(), defaultWindow+time.Second)
	for n := range 2 * defaultRing {
		create(2 + n)
	}
	event := admin.MustWatch(t, path+"?watch=1&resourceVersion="+from).Take(t, 1, time.Minute)[0]
	if event.Type != "ADDED" {
		t.Errorf("got %s, want the first event after %s", event.Line, from)
	}
}
