// Tests of the optional tick manifest.

package deploy

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/roles"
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
	p := must(installed())(t)
	p.mustRun(t, "", "kubectl", "apply", "--server-side", "--validate=strict", "--warnings-as-errors", "--filename", ticksFile)
	for kind := range tickResources {
		awaitTickPermission(t, p, kind)
	}
	startTime := time.Now()
	weir := startTicking(t, p)
	admin := p.Upstream(cluster.AdminToken, "weir-deploy/elsewhere")
	defer admin.Close()
	firstList := map[string]time.Time{}
	for kind, path := range tickResources {
		const rounds = 10
		resource, _, _ := strings.Cut(kind, ".")
		firstList[resource] = time.Now()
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
	assertTicks(t, p, startTime, firstList)
}

// shardUser is the user of the shard nodes.
var shardUser = userName(namespace, "weir-shard")

// awaitTickPermission waits until the permission to tick takes effect, because weir caches a denial for a minute. It
// also asserts that no other write is allowed.
func awaitTickPermission(t *testing.T, p *plane, kind string) {
	t.Helper()
	resource, group, _ := strings.Cut(kind, ".")
	permission := func(verb, name string) roles.Permission {
		return roles.Permission{Verb: verb, Group: group, Resource: resource, Name: name}
	}
	p.awaitAllowed(t, shardUser, namespace, permission("patch", "weir-tick"))
	for _, other := range []roles.Permission{
		permission("get", "weir-tick"), permission("update", "weir-tick"), permission("delete", "weir-tick"),
		permission("create", "weir-tick"), permission("patch", "other"), permission("patch", ""),
	} {
		if p.allows(t, shardUser, namespace, other) {
			t.Errorf("the shards may %s", other)
		}
	}
	if p.allows(t, shardUser, "default", permission("patch", "weir-tick")) {
		t.Errorf("the shards may patch %s in other namespaces", kind)
	}
}

// shardToken requests a token for the shards' service account.
func (p *plane) shardToken(t *testing.T) string {
	t.Helper()
	token := p.shell.Command("kubectl", "--namespace", namespace, "create", "token", "weir-shard")
	return strings.TrimSpace(string(must(token.Output())(t)))
}

// startTicking starts weir as one process with the shards' identity.
func startTicking(t *testing.T, p *plane) *client.Client {
	t.Helper()
	return p.startWeir(t, []string{
		"weir", "serve", "--kubeconfig=" + must(p.WriteKubeconfig("ticking", p.B.Direct(), p.shardToken(t)))(t),
		"--listen=127.0.0.1:0", "--write-kubeconfig=" + t.TempDir() + "/ticks.kubeconfig", "--tick=" + namespace,
		"--mirror=" + strings.Join(slices.Sorted(maps.Keys(tickResources)), ","),
	})
}

// assertTicks asserts that the shards' identity wrote only the tick objects, at most five times per second
// each, and was never denied. firstList has a time before each resource's first list.
func assertTicks(t *testing.T, p *plane, since time.Time, firstList map[string]time.Time) {
	t.Helper()
	const tickInterval = 200 * time.Millisecond
	log := audit.NewLog(p.B)
	entries, err := log.Select(audit.Filter{User: shardUser, Since: since})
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
	// A tick that arrives late is closer to the following ones, so time counts from the first list, which precedes them all.
	for resource, received := range times {
		slices.SortFunc(received, time.Time.Compare)
		for earlier, at := range received {
			if elapsed := at.Sub(firstList[resource]); elapsed < time.Duration(earlier)*tickInterval {
				t.Errorf("%s: %d ticks within %s of the first list", resource, earlier+1, elapsed)
			}
		}
	}
}
