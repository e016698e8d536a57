// Tests of watch reauthorization.

package rights

import (
	"io"
	"net/http"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// TestAU07_WatchesEndWithTheRightsOfTheirReaders revokes a watcher's permission or token. Its watch must end
// cleanly while another user's continues.
func TestAU07_WatchesEndWithTheRightsOfTheirReaders(t *testing.T) {
	t.Parallel()
	if plane.Weir.Plain {
		t.Skip("upstream never looks again")
	}
	for _, form := range []string{"right", "token"} {
		t.Run(form, func(t *testing.T) {
			t.Parallel()
			name := "watched-" + form
			accountUID(t, name)
			secret, token := boundToken(t, name)
			g := grant{To: user("system:serviceaccount:lock:" + name), Space: "lock", Rules: []rbacv1.PolicyRule{rights(reads, core, []string{"configmaps"})}}
			admin := direct(t, cluster.AdminToken)
			role, err := g.write(t.Context(), admin)
			if err != nil {
				t.Fatal(err)
			}
			settle(t)
			const path = "/api/v1/namespaces/lock/configmaps?watch=1&resourceVersion=0&timeoutSeconds=600"
			watch, other := through(t, token).MustWatch(t, path), through(t, cluster.ReaderToken).MustWatch(t, path)
			if !client.FromMirror(watch.Header) {
				t.Fatalf("%s is %q", client.AnsweredByHeader, watch.Header.Get(client.AnsweredByHeader))
			}
			taken := secret
			if form == "right" {
				taken = rbacRoot + "/namespaces/lock/rolebindings/" + role
			}
			if _, err := admin.Write(t.Context(), http.MethodDelete, taken, nil); err != nil {
				t.Fatal(err)
			}
			const soon = 40 * time.Second
			events, err := watch.ReadAll(soon)
			if err != nil {
				t.Fatalf("after %d events the watch ends with %v, not cleanly", len(events), err)
			}
			for _, event := range events {
				if event.Type != "ADDED" {
					t.Errorf("the watch says %s", event.Line)
				}
			}
			for range len(events) {
				other.Must(t, soon)
			}
			if event, err := other.Next(time.Second); err == io.EOF {
				t.Errorf("another's watch ended too, after %s", event.Line)
			}
		})
	}
}
