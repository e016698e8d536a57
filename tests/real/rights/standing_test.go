// Tests of watch reauthorization.

package rights

import (
	"io"
	"net/http"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// TestAU07_WatchesEndWhenAccessIsRevoked revokes a watcher's permission or token. Its watch must end
// cleanly while another user's continues.
func TestAU07_WatchesEndWhenAccessIsRevoked(t *testing.T) {
	t.Parallel()
	if plane.Weir.Plain {
		t.Skip("upstream does not reauthorize watches")
	}
	for _, variant := range []string{"right", "token"} {
		t.Run(variant, func(t *testing.T) {
			t.Parallel()
			name := "watched-" + variant
			accountUID(t, name)
			secret, token := boundToken(t, name)
			// In their own namespace, another test lets all these accounts read.
			g := grant{Subject: user("system:serviceaccount:lock:" + name), Namespace: "lock-a", Rules: []rbacv1.PolicyRule{policyRule(reads, core, []string{"configmaps"})}}
			admin := upstreamClient(t, cluster.AdminToken)
			role, err := g.write(t.Context(), admin)
			if err != nil {
				t.Fatal(err)
			}
			awaitRBACSync(t)
			const path = "/api/v1/namespaces/lock-a/configmaps?watch=1&resourceVersion=0&timeoutSeconds=600"
			weir := plane.Weir
			if variant == "token" {
				weir = withShortRecheckInterval(t)
			}
			open := func(token string) *client.Stream {
				c := client.New(weir.Endpoint(0), token, "rights-through/"+t.Name()).WithRepeats()
				t.Cleanup(c.Close)
				return c.MustWatch(t, path)
			}
			watch, other := open(token), open(cluster.ReaderToken)
			if !client.FromMirror(watch.Header) {
				t.Fatalf("%s is %q", client.AnsweredByHeader, watch.Header.Get(client.AnsweredByHeader))
			}
			taken := secret
			if variant == "right" {
				taken = rbacRoot + "/namespaces/lock-a/rolebindings/" + role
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
					t.Errorf("unexpected watch event %s", event.Line)
				}
			}
			for range len(events) {
				other.Must(t, soon)
			}
			if event, err := other.Next(time.Second); err == io.EOF {
				t.Errorf("another user's watch also ended, after %s", event.Line)
			}
		})
	}
}

// withShortRecheckInterval starts a weir that soon notices a revocation which it cannot see, such as a token's deleted Secret.
func withShortRecheckInterval(t *testing.T) *cluster.Weir {
	weir, err := plane.StartMeasured(t.Context(), "short-interval", []string{"configmaps"}, "--recheck-interval", "5s")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(weir.Kill)
	return weir
}
