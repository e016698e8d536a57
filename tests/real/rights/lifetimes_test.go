// Tests of token revocation and rotation.

package rights

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// revocationTimeout is the timeout for a server to reject a revoked token. Upstream caches a token for 10 s, and weir a
// decision for 5 s, which the proxy's unit tests check in paused time.
const revocationTimeout = 30 * time.Second

// TestAU08_RevokedTokensAreRejected keeps using a token while its service account, or the Secret it
// is bound to, is deleted.
func TestAU08_RevokedTokensAreRejected(t *testing.T) {
	t.Parallel()
	for _, variant := range []string{"account", "secret"} {
		t.Run(variant, func(t *testing.T) {
			t.Parallel()
			name := "leaver-" + variant
			accountUID(t, name)
			taken, token := "/api/v1/namespaces/lock/serviceaccounts/"+name, ""
			if variant == "secret" {
				taken, token = boundToken(t, name)
			} else {
				token = requestToken(t, name, nil)
			}
			applyGrants(t, grant{Subject: user("system:serviceaccount:lock:" + name), Namespace: "lock", Rules: []rbacv1.PolicyRule{policyRule(reads, core, []string{"configmaps"})}})
			assertRevokedTokenRejected(t, token, taken)
		})
	}
}

// assertRevokedTokenRejected deletes the object behind a token, and asserts that weir rejects the token after
// upstream, although the token stays in use.
func assertRevokedTokenRejected(t *testing.T, token, taken string) {
	t.Helper()
	weir, upstream := weirClient(t, token), upstreamClient(t, token)
	request := client.Request{Path: "/api/v1/namespaces/lock/configmaps?resourceVersion=0"}
	if response := weir.Get(t, request.Path); !plane.Weir.Plain && !client.FromMirror(response.Header) {
		t.Fatalf("%s is %q", client.AnsweredByHeader, response.Header.Get(client.AnsweredByHeader))
	}
	if _, err := upstreamClient(t, cluster.AdminToken).Write(t.Context(), http.MethodDelete, taken, nil); err != nil {
		t.Fatal(err)
	}
	denied := allGet(clientPerAPIServer(t, token), request.Path, http.StatusUnauthorized)
	wait.Eventually(t, "upstream rejects the token", revocationTimeout, func() error {
		_ = weir.Must(t, request) // keep weir's decision cache warm
		return denied()
	})
	wait.Eventually(t, "weir rejects the token", revocationTimeout, allGet([]*client.Client{weir}, request.Path, http.StatusUnauthorized))
	for range 20 {
		want, got := upstream.Must(t, request), weir.Must(t, request)
		if err := compareResponses(got, want); err != nil {
			t.Fatal(err)
		}
	}
}

// boundToken creates a Secret and a service account token bound to it. It returns the Secret's path and the
// token.
func boundToken(t *testing.T, account string) (path, token string) {
	t.Helper()
	body := []byte(`{"apiVersion":"v1","kind":"Secret","metadata":{"generateName":"bound-"}}`)
	const secrets = "/api/v1/namespaces/lock/secrets"
	response, err := upstreamClient(t, cluster.AdminToken).Write(t.Context(), http.MethodPost, secrets, body)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := client.ParseObject(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return secrets + "/" + secret.Metadata.Name, requestToken(t, account, &secret)
}

// TestAU10_OwnTokenFileIsReloaded rotates weir's token file, revokes the old token and cuts all connections.
// weir must continue with the new token, without relisting or disrupting its watchers. The test runs
// serially, because it cuts other tests' connections too.
func TestAU10_OwnTokenFileIsReloaded(t *testing.T) {
	if plane.Weir.Plain {
		t.Skip("an apiserver has no token of its own")
	}
	const own, name = "weir-own", "system:serviceaccount:lock:weir-own"
	accountUID(t, own)
	everything := readAllGrant(name)
	everything.Rules = append(everything.Rules, rbacv1.PolicyRule{Verbs: []string{"get"}, NonResourceURLs: []string{"*"}})
	applyGrants(t, everything)
	oldSecret, oldToken := boundToken(t, own)
	_, newToken := boundToken(t, own)
	file := filepath.Join(t.TempDir(), "token")
	replaceFile(t, file, oldToken)
	weir, err := plane.StartWithKubeconfig(t.Context(), "rotating", tokenFileKubeconfig(t, file), []string{"configmaps"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(weir.Kill)
	watcher := client.New(weir.Endpoint(0), cluster.AdminToken, "rights-watcher").WithRepeats()
	t.Cleanup(watcher.Close)
	ns := fmt.Sprint("rotating-", nextID.Add(1))
	admin, old := upstreamClient(t, cluster.AdminToken), clientPerAPIServer(t, oldToken)
	if _, err := admin.Write(t.Context(), http.MethodPost, "/api/v1/namespaces", fmt.Appendf(nil, `{"metadata":{"name":%q}}`, ns)); err != nil {
		t.Fatal(err)
	}
	collection := "/api/v1/namespaces/" + ns + "/configmaps"
	stream := watcher.MustWatch(t, collection+"?watch=1&resourceVersion=0")
	if !client.FromMirror(stream.Header) {
		t.Fatalf("the watch is not served by a mirror: %q", stream.Header.Get(client.AnsweredByHeader))
	}
	replaceFile(t, file, newToken)
	if _, err := admin.Write(t.Context(), http.MethodDelete, oldSecret, nil); err != nil {
		t.Fatal(err)
	}
	wait.Eventually(t, "upstream rejects the old token", revocationTimeout, allGet(old, "/api", http.StatusUnauthorized))
	since := time.Now()
	if plane.A.Relay.Cut()+plane.B.Relay.Cut() == 0 {
		t.Fatal("there was no connection to break")
	}
	const soon = 20 * time.Second
	for range 3 {
		name := fmt.Sprint("rotated-", nextID.Add(1))
		body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":%q}}`, name)
		if _, err := admin.Write(t.Context(), http.MethodPost, collection, body); err != nil {
			t.Fatal(err)
		}
		event := stream.Must(t, soon)
		if event.Type != "ADDED" || event.Meta().Metadata.Name != name {
			t.Fatalf("event %s", event.Line)
		}
	}
	if event, err := stream.Next(time.Second); !errors.Is(err, client.ErrNoEvent) {
		t.Errorf("unexpected watch event %s, %v", event.Line, err)
	}
	assertResumedWithoutRelist(t, name, since)
}

// assertResumedWithoutRelist asserts that weir resumed its ConfigMap watch after since, without relisting.
func assertResumedWithoutRelist(t *testing.T, name string, since time.Time) {
	t.Helper()
	log := audit.NewLog(plane.Instances...)
	counts := map[string]int{}
	wait.Eventually(t, "weir's watch is in the log", wait.Timeout, func() error {
		clear(counts)
		found, err := log.Requests(audit.Filter{User: name, Resource: "configmaps", Since: since})
		for _, e := range audit.From(found, audit.Feed) {
			// A watch of a single object is a probe of freshness.
			if e.IsLoad() || e.Verb == "watch" && !strings.Contains(e.URI, "fieldSelector") {
				counts[e.Verb]++
			}
		}
		if err == nil && counts["watch"] == 0 {
			err = io.EOF
		}
		return err
	})
	const maximum = 3
	if counts["list"] > 0 || counts["watch"] > maximum {
		t.Errorf("after token rotation weir requested %v", counts)
	}
}

// replaceFile replaces a file atomically, as the kubelet does.
func replaceFile(t *testing.T, file, content string) {
	t.Helper()
	next := file + ".next"
	if err := errors.Join(os.WriteFile(next, []byte(content+"\n"), 0o600), os.Rename(next, file)); err != nil {
		t.Fatal(err)
	}
}

// tokenFileKubeconfig writes a kubeconfig that uses tokenFile, and returns its path.
func tokenFileKubeconfig(t *testing.T, file string) string {
	t.Helper()
	authority := filepath.Join(t.TempDir(), "ca.crt")
	path := filepath.Join(t.TempDir(), "kubeconfig")
	config := fmt.Sprintf(`apiVersion: v1
kind: Config
clusters: [{name: suite, cluster: {server: "https://%s", certificate-authority: %q}}]
users: [{name: own, user: {tokenFile: %q}}]
contexts: [{name: suite, context: {cluster: suite, user: own}}]
current-context: suite
`, plane.A.Relay.Addr(), authority, file)
	if err := errors.Join(os.WriteFile(authority, plane.A.Direct().CA, 0o600), os.WriteFile(path, []byte(config), 0o600)); err != nil {
		t.Fatal(err)
	}
	return path
}
