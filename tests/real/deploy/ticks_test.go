// Tests of the optional tick manifest.

package deploy

import (
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/audit"
	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/wait"
)

// ticksFile contains the tick objects and the permission to patch them.
const ticksFile = "deploy/kubernetes/optional/ticks.yaml"

// tickResources maps the resources in ticksFile to their collection paths.
var tickResources = map[string]string{
	"configmaps":                      "/api/v1/configmaps",
	"services":                        "/api/v1/services",
	"endpointslices.discovery.k8s.io": "/apis/discovery.k8s.io/v1/endpointslices",
}

// TestTickManifestGrantsSufficientPermissions runs weir with the shards' identity and has it prove the
// freshness of idle resources.
func TestTickManifestGrantsSufficientPermissions(t *testing.T) {
	p := requireStep(t, installed)
	if out, err := p.kubectl("", "apply", "--server-side", "--validate=strict", "--warnings-as-errors", "--filename", ticksFile); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for kind := range tickResources {
		awaitTickPermission(t, p, kind)
	}
	startTime := time.Now()
	weir := startTicking(t, p)
	defer weir.Close()
	admin := p.Upstream(cluster.AdminToken, "weir-deploy/elsewhere")
	defer admin.Close()
	for kind, path := range tickResources {
		const rounds = 10
		byTick := 0
		for range rounds {
			// Advance upstream's revision without writing to the resource.
			secret := []byte(`{"metadata":{"generateName":"elsewhere-"}}`)
			if _, err := admin.Write(t.Context(), http.MethodPost, "/api/v1/namespaces/"+namespace+"/secrets", secret); err != nil {
				t.Fatal(err)
			}
			if weir.Get(t, path).Header.Get(client.AnsweredByHeader) == "mirror; tick" {
				byTick++
			}
		}
		t.Logf("%s: %d of %d by ticks", kind, byTick, rounds)
		if byTick == 0 {
			t.Errorf("no list of %s was proved by a tick", kind)
		}
	}
	assertTicks(t, p, startTime)
}

// account returns the shards' user name.
func account(t *testing.T) string {
	found := loadManifests(t).accounts[0]
	return fmt.Sprintf("system:serviceaccount:%s:%s", found.Namespace, found.Name)
}

// awaitTickPermission waits until the permission to tick takes effect, because weir caches a denial for a minute. It
// also asserts that no other write is allowed.
func awaitTickPermission(t *testing.T, p *plane, kind string) {
	t.Helper()
	permissions := func(verb, description string) bool {
		// A non-zero exit code means denied.
		out, _ := p.kubectl("", "auth", "can-i", verb, description, "--namespace", namespace, "--as", account(t))
		return strings.TrimSpace(out) == "yes"
	}
	wait.Eventually(t, "the shards' permission to patch "+kind+"/weir-tick", 20*time.Second, func() error {
		if !permissions("patch", kind+"/weir-tick") {
			return errors.New("not yet")
		}
		return nil
	})
	for _, verb := range []string{"get", "update", "delete", "create"} {
		if permissions(verb, kind+"/weir-tick") {
			t.Errorf("the shards may %s %s/weir-tick", verb, kind)
		}
	}
	if permissions("patch", kind+"/other") || permissions("patch", kind) {
		t.Errorf("the shards may patch other %s", kind)
	}
}

// startTicking starts weir as one process with the shards' identity.
func startTicking(t *testing.T, p *plane) *client.Client {
	t.Helper()
	kubeconfig, err := p.WriteKubeconfig("ticking", p.B.Direct(), accountToken(t, p))
	if err != nil {
		t.Fatal(err)
	}
	written := filepath.Join(t.TempDir(), "weir.kubeconfig")
	process := &pod{name: "serve", dir: t.TempDir()}
	var kinds []string
	for kind := range tickResources {
		kinds = append(kinds, kind)
	}
	process.start(t, []string{
		"serve", "--kubeconfig=" + kubeconfig, "--listen=127.0.0.1:0", "--write-kubeconfig=" + written,
		"--mirror=" + strings.Join(kinds, ","), "--tick=" + namespace,
	})
	process.line(t, "ready: ")
	return clientOf(t, written)
}

// assertTicks asserts that the shards' identity wrote only the tick objects, at most five times per second
// each, and was never denied.
func assertTicks(t *testing.T, p *plane, since time.Time) {
	t.Helper()
	log := audit.NewLog(p.B)
	entries, err := log.Select(audit.Filter{User: account(t), Since: since})
	if err != nil {
		t.Fatal(err)
	}
	times := map[string][]time.Time{}
	for _, entry := range entries {
		if entry.ResponseStatus.Code == http.StatusForbidden && !entry.IsOptionalRBACList() && !entry.IsFlagz() {
			t.Errorf("upstream rejected %s", entry.URI)
		}
		if slices.Contains([]string{"get", "list", "watch"}, entry.Verb) {
			continue
		}
		object := entry.ObjectRef
		if entry.Verb != "patch" || object.Namespace != namespace || object.Name != "weir-tick" {
			t.Errorf("the shards did %s %s", entry.Verb, entry.URI)
			continue
		}
		times[object.Resource] = append(times[object.Resource], entry.Received)
	}
	if len(times) != len(tickResources) {
		t.Errorf("ticks for %d resources, want %d", len(times), len(tickResources))
	}
	for kind, received := range times {
		slices.SortFunc(received, time.Time.Compare)
		for i := range received[min(5, len(received)):] {
			// Allow for jitter in requests sent 200 ms apart.
			if apart := received[i+5].Sub(received[i]); apart < 900*time.Millisecond {
				t.Errorf("%s: six ticks within %s", kind, apart)
			}
		}
	}
}
