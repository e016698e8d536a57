// Tests of an etcd restore.

package suite

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// lostWrites is the number of writes per kind that the restore discards. The new history needs as many to
// reach the old revisions again.
const lostWrites = 150

// restoreDetectionTimeout is the timeout for weir to detect the restore. It checks when its feeds reconnect.
const restoreDetectionTimeout = time.Minute

// restoreFixture is a dedicated control plane whose etcd is restored from a backup.
type restoreFixture struct {
	t        *testing.T
	plane    *cluster.Cluster
	weir     *client.Client
	upstream *client.Client
}

// TestCS05_EtcdRestoreExpiresOldRevisions restores etcd from a backup. weir must end every watch with 410
// and serve only the new history, even after that passes the old one's revisions.
func TestCS05_EtcdRestoreExpiresOldRevisions(t *testing.T) {
	t.Parallel()
	plain := modes.IsPlain()
	own, err := cluster.Start(t.Context(), cluster.Options{
		Mirrors: []string{"configmaps", "gauges.metering.weir.test"}, Topology: cluster.TopologyFromEnv(), Plain: plain, Backup: true,
		SingleAPIServer: !modes.IsLong(), Arguments: []string{cluster.AccessLogFlag},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer own.Close()
	d := &restoreFixture{t, own, client.New(own.Weir.Endpoint(0), cluster.AdminToken, uniqueUserAgent(t, "through")), own.Upstream(cluster.AdminToken, uniqueUserAgent(t, "direct"))}
	old := d.write("lost", lostWrites)
	var streams []*client.Stream
	for _, k := range testResources {
		if list := awaitMirrorOf(t, plain, d.weir, k.collectionPath("lock"), old[k]); len(list.Items) < lostWrites {
			t.Fatalf("%s: %d objects before the restore", k.plural, len(list.Items))
		}
		for _, query := range []string{"?watch=1&allowWatchBookmarks=true&resourceVersion=0", fmt.Sprintf("?watch=1&resourceVersion=%d", old[k])} {
			streams = append(streams, d.weir.MustWatch(t, k.collectionPath("lock")+query))
		}
	}
	if err := own.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	d.upstream = own.Upstream(cluster.AdminToken, uniqueUserAgent(t, "direct"))
	for _, stream := range streams {
		d.assertEnded(stream)
	}
	d.assertNewHistory()
	d.assertOldRevisionExpired(old[configMaps])
	now := d.write("found", lostWrites+20)
	for k := range now {
		if now[k] <= old[k] {
			t.Fatalf("%s: the new history is at %d only, the old one was at %d", k.plural, now[k], old[k])
		}
	}
	d.assertNewHistory()
}

// write creates n objects of each kind and returns the last revision of each.
func (d *restoreFixture) write(name string, n int) map[resource]uint64 {
	d.t.Helper()
	last := map[resource]uint64{}
	for i := range n {
		for _, k := range testResources {
			last[k] = write(d.t, d.upstream, http.MethodPost, k.collectionPath("lock"), k.object(fmt.Sprintf("%s-%d", name, i), ""))
		}
	}
	return last
}

// assertEnded drains a watch and asserts that it ends. weir must end it with a 410.
func (d *restoreFixture) assertEnded(stream *client.Stream) {
	d.t.Helper()
	var last client.Event
	for deadline := time.Now().Add(restoreDetectionTimeout); ; {
		event, err := stream.Next(time.Until(deadline))
		if errors.Is(err, client.ErrNoEvent) {
			d.t.Errorf("a watch of the old history is still open after %s", restoreDetectionTimeout)
			return
		}
		if err != nil {
			if status := last.Status(); !d.plane.Weir.Plain && (!errors.Is(err, io.EOF) || last.Type != "ERROR" || status.Code != http.StatusGone) {
				d.t.Errorf("a watch of the old history ended with %v after %s", err, last.Line)
			}
			return
		}
		last = event
	}
}

// assertNewHistory asserts that weir's lists match upstream's and contain none of the lost objects.
func (d *restoreFixture) assertNewHistory() {
	d.t.Helper()
	for _, k := range testResources {
		path := k.collectionPath("lock")
		now := parseList(d.t, d.upstream.Get(d.t, path).Body)
		wait.Eventually(d.t, k.plural+" of the new history from weir", restoreDetectionTimeout, func() error {
			response, err := d.weir.Send(d.t.Context(), client.Request{Path: path + "?resourceVersion=0"})
			if err != nil {
				return err
			}
			list, err := client.ParseList(response.Body)
			if err != nil {
				return err
			}
			if strings.Contains(string(response.Body), `"name":"lost-`) {
				d.t.Errorf("weir serves objects of the old history at %d", list.RV())
			}
			if len(list.Items) != len(now.Items) {
				return fmt.Errorf("%d objects at %d, upstream has %d at %d", len(list.Items), list.RV(), len(now.Items), now.RV())
			}
			exact := fmt.Sprintf("%s?resourceVersion=%d&resourceVersionMatch=Exact", path, list.RV())
			assertSameResponse(d.t, path, response, d.upstream.Get(d.t, exact))
			return nil
		})
	}
}

// assertOldRevisionExpired asserts that weir returns 410 for a watch from a revision of the old history that
// upstream has not reached again.
func (d *restoreFixture) assertOldRevisionExpired(old uint64) {
	d.t.Helper()
	if d.plane.Weir.Plain {
		return // upstream waits for the revision and skips earlier events
	}
	stream := d.weir.MustWatch(d.t, fmt.Sprintf("%s?watch=1&resourceVersion=%d", configMaps.collectionPath("lock"), old))
	if event := stream.Must(d.t, waitTimeout); event.Type != "ERROR" || event.Status().Code != http.StatusGone {
		d.t.Errorf("a watch from the old history got %s, want 410", event.Line)
	}
}

// awaitMirrorOf is like awaitMirror, for any weir, and retries a list that was passed through.
func awaitMirrorOf(t testing.TB, plain bool, c *client.Client, path string, rv uint64) client.List {
	t.Helper()
	var list client.List
	wait.Eventually(t, path, waitTimeout, func() error {
		response := c.Get(t, path+"?resourceVersion=0")
		if !plain && !client.FromMirror(response.Header) {
			return fmt.Errorf("%s is %q", client.AnsweredByHeader, response.Header.Get(client.AnsweredByHeader))
		}
		if list = parseList(t, response.Body); list.RV() < rv {
			return fmt.Errorf("at %d", list.RV())
		}
		return nil
	})
	return list
}
