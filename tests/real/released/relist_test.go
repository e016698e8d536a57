// The reason for a relist, which a proxy learns from the shard nodes.

package released

import (
	"fmt"
	"net/http"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/wait"
)

// A proxy that cannot read a node's reason ends its watches with a 410 event, and passes the resumed watches through.
func TestBothReleasesUnderstandARelistOfEither(t *testing.T) {
	const collection = "/api/v1/namespaces/kube-public/configmaps"
	const manifest = `{"metadata": {"generateName": "relist-"}}`
	for name, binary := range map[string]string{"old-nodes": released(), "new-nodes": underTest} {
		t.Run(name, func(t *testing.T) {
			direct := connect(t, plane.A.Direct())
			f := startMixedFleet(t, name, binary)
			resumed := fmt.Sprint(collection, "?watch=1&resourceVersion=", create(t, direct, collection, manifest))
			var watches []*client.Stream
			for _, proxy := range f.clients {
				provedList(t, proxy, collection)
				watches = append(watches, watchMirrored(t, proxy, resumed))
			}

			// The feed misses a change, which the restarted apiserver does not have in its watch cache.
			plane.A.Relay.Refuse(true)
			t.Cleanup(func() { plane.A.Relay.Refuse(false) })
			plane.A.Relay.Cut()
			create(t, direct, collection, manifest)
			check(t, plane.A.Restart(t.Context()))
			plane.A.Relay.Refuse(false)

			for n, watch := range watches {
				if events, err := watch.ReadAll(patience); err != nil || len(events) > 0 {
					t.Errorf("%s must end its watch cleanly and without an event, but sent %d: %v", f.Proxies[n].Name, len(events), err)
				}
			}
			for _, proxy := range f.clients {
				wait.Eventually(t, "a 410 from "+proxy.Endpoint.Name+" itself", patience, func() error { return checkExpired(t, proxy, resumed) })
			}
		})
	}
}

func checkExpired(t *testing.T, proxy *client.Client, path string) error {
	watch, err := proxy.Watch(t.Context(), path)
	if err != nil {
		return err
	}
	defer watch.Close()
	event, err := watch.Next(patience)
	if err != nil || event.Status().Code != http.StatusGone || !client.FromMirror(watch.Header) {
		return fmt.Errorf("%s from %q: %v", event.Line, watch.Header.Get(client.AnsweredByHeader), err)
	}
	return nil
}
