// Comparisons of every documented read endpoint.

package corpus

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

//go:embed surface.tsv
var surfaceTable string

// endpoint is a row of the documented API.
type endpoint struct {
	group, version, resource, operation, path string
	parameters                                []string
}

// parameterValues holds a valid value and an invalid or unusual one for each documented list parameter.
var parameterValues = map[string][2]string{
	"allowWatchBookmarks":  {"allowWatchBookmarks=true", "allowWatchBookmarks=x"},
	"continue":             {"limit=1&continue={token:{rv}:a}", "continue=garbage"},
	"fieldSelector":        {"fieldSelector=metadata.name%3D{name}", "fieldSelector=a"},
	"labelSelector":        {"labelSelector=!absent", "labelSelector=a%20in%20(b"},
	"limit":                {"limit=1", "limit=x"},
	"pretty":               {"pretty=true", "pretty=x"},
	"resourceVersion":      {"resourceVersion={rv}", "resourceVersion=abc"},
	"resourceVersionMatch": {"resourceVersion=0&resourceVersionMatch=NotOlderThan", "resourceVersion={rv}&resourceVersionMatch=Foo"},
	"sendInitialEvents":    {"sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=1", "sendInitialEvents=x"},
	"shardSelector":        {"shardSelector=shardRange(object.metadata.uid,'0x0000000000000000','0x8000000000000000')", "shardSelector=x"},
	"timeoutSeconds":       {"timeoutSeconds=1", "timeoutSeconds=x"},
	"watch":                {"watch=true&timeoutSeconds=1", "watch=false"},
}

// selectable are field selectors that some built-in resources support and the others reject.
var selectable = []string{
	"metadata.name!=a", "metadata.namespace=orchard", "metadata.namespace!=orchard", "spec.nodeName=plot-1", "spec.restartPolicy=Always", "spec.schedulerName=default-scheduler",
	"spec.serviceAccountName=default", "spec.hostNetwork=false", "status.phase=Pending", "status.phase=Active", "status.podIP=", "status.podIPs=", "status.nominatedNodeName=", "type=Opaque",
	"spec.clusterIP=None", "spec.type=ClusterIP", "spec.unschedulable=false", "status.replicas=0", "status.successful=0", "spec.signerName=a", "spec.podName=a", "spec.driver=meters.weir.test",
	"spec.nodeName!=plot-1", "spec.pool.name=plot-1", "involvedObject.kind=Pod", "reason=Pulled", "reportingController=a", "source=kubelet", "regarding.kind=Pod", "spec.host=a", "spec.ports=1",
}

// TestSurface requests every documented read endpoint with valid and invalid parameters and every selectable
// field, and the resources in named in more encodings. It uses a weir that mirrors on demand.
func TestSurface(t *testing.T) {
	root, err := cluster.Root()
	if err != nil {
		t.Fatal(err)
	}
	if err := plane.Apply(t.Context(), filepath.Join(root, "corpus", "surface-objects.yaml")); err != nil {
		t.Fatal(err)
	}
	endpoints := readSurface(t)
	weir, err := plane.StartTopology(t.Context(), "everything", cluster.Topology{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if !weir.Plain {
		t.Cleanup(weir.Kill)
	}
	p := newComparer(t)
	p.weir = weir
	p.mirrored = startMirrors(t, p, endpoints)
	rows := make(chan row)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		defer close(rows)
		for _, e := range endpoints {
			for _, r := range e.rows(ctx, p) {
				select {
				case rows <- r:
				case <-ctx.Done():
					return
				}
			}
		}
	}()
	found, done := compareAll(ctx, cancel, p, rows)
	for _, difference := range found {
		t.Error(difference)
	}
	t.Logf("%d requests to %d endpoints compared, %d resources mirrored", done, len(endpoints), len(p.mirrored))
	compareCriticalResources(t, p)
}

func readSurface(t *testing.T) []endpoint {
	t.Helper()
	var endpoints []endpoint
	for _, line := range strings.Split(strings.TrimSpace(surfaceTable), "\n") {
		if strings.HasPrefix(line, "#") {
			continue
		}
		columns := strings.Split(line, "\t")
		const known = 6
		if len(columns) != known {
			t.Fatalf("%d columns: %q", len(columns), line)
		}
		e := endpoint{columns[0], columns[1], columns[2], columns[3], columns[4], strings.Split(columns[5], ",")}
		if e.isTunnel() || e.resource == "componentstatuses" && e.operation == "list" {
			continue // package kubelet covers upgrades; compareComponents covers the rest
		}
		endpoints = append(endpoints, e)
	}
	return endpoints
}

// isTunnel reports whether the endpoint requires a connection upgrade.
func (e endpoint) isTunnel() bool {
	return slices.Contains([]string{"pods/exec", "pods/attach", "pods/portforward"}, e.resource)
}

// kind returns RESOURCE.GROUP, as in weir's mirror policy.
func (e endpoint) kind() string {
	if e.group == "core" {
		return e.resource
	}
	return e.resource + "." + e.group
}

// optInResources are the resources that are mirrored only if configured explicitly.
var optInResources = []string{"leases.coordination.k8s.io", "secrets"}

// maxConcurrentLoads is how many mirrors load at a time.
const maxConcurrentLoads = 16

// startMirrors starts a mirror for every watchable resource not in unasked, waits until each serves, and returns their names.
func startMirrors(t *testing.T, p *comparer, endpoints []endpoint) []string {
	t.Helper()
	var kinds []string
	upstream, err := p.client(plane.A.Direct(), "admin")
	if err != nil {
		t.Fatal(err)
	}
	compared, err := p.client(p.weir.Endpoint(0), "admin")
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	var all errgroup.Group
	all.SetLimit(maxConcurrentLoads)
	for _, e := range endpoints {
		if e.operation != "list" || strings.Contains(e.path, "{") || slices.Contains(optInResources, e.kind()) {
			continue
		}
		all.Go(func() error {
			path := e.path + "?watch=1&resourceVersion=0&timeoutSeconds=1"
			response, err := upstream.Send(t.Context(), client.Request{Path: path})
			if err != nil || response.Status != http.StatusOK {
				return err
			}
			mu.Lock()
			kinds = append(kinds, e.kind())
			mu.Unlock()
			return wait.Within(loadTimeout, func() error {
				response, err := compared.Send(t.Context(), client.Request{Path: path})
				if err == nil && (response.Status != http.StatusOK || !p.weir.Plain && !client.FromMirror(response.Header)) {
					err = fmt.Errorf("%s: %d, answered by %q", path, response.Status, response.Header.Get(client.AnsweredByHeader))
				}
				return err
			})
		})
	}
	if err := all.Wait(); err != nil {
		t.Fatal(err)
	}
	const atLeast = 45
	if len(kinds) < atLeast {
		t.Errorf("%d resources are served, want at least %d", len(kinds), atLeast)
	}
	return kinds
}

// rows are the requests to an endpoint.
func (e endpoint) rows(ctx context.Context, p *comparer) []row {
	namespace, name := e.example(ctx, p)
	path := strings.NewReplacer("{namespace}", namespace, "{name}", name, "{path}", "some/where").Replace(e.path)
	send := func(query string) row {
		id := fmt.Sprintf("surface %s %s", e.operation, e.kind())
		query = strings.ReplaceAll(query, "{name}", url.QueryEscape(name))
		return row{id: id, method: http.MethodGet, path: strings.TrimSuffix(path+"?"+query, "?"), header: http.Header{"Accept": nil}, auth: "admin"}
	}
	rows := []row{send("")}
	if e.operation == "get" {
		rows = append(rows, send("resourceVersion=0"), send("resourceVersion={rv}"), send("pretty=true"), send("pretty=x"))
		return rows
	}
	for _, parameter := range e.parameters {
		values, known := parameterValues[parameter]
		if !known {
			continue
		}
		rows = append(rows, send(values[0]))
		if e.operation == "list" || modes.IsLong() {
			rows = append(rows, send(values[1])) // the deprecated watch paths share this validation
		}
	}
	if e.operation == "list" && (modes.IsLong() || !strings.Contains(e.path, "{")) {
		for _, field := range selectable {
			rows = append(rows, send("resourceVersion=0&fieldSelector="+url.QueryEscape(field)))
		}
	}
	return rows
}

// example returns an existing object of the resource, or a nonexistent name if there is none.
func (e endpoint) example(ctx context.Context, p *comparer) (namespace, name string) {
	namespace, name = "orchard", "nothing"
	prefix := "/apis/" + e.group + "/" + e.version
	if e.group == "core" {
		prefix = "/api/" + e.version
	}
	plural, _, _ := strings.Cut(e.resource, "/")
	upstream, err := p.client(plane.A.Direct(), "admin")
	if err != nil {
		return namespace, name
	}
	response, err := upstream.Send(ctx, client.Request{Path: prefix + "/" + plural + "?resourceVersion=0"})
	if err != nil || response.Status != http.StatusOK {
		return namespace, name
	}
	var list struct {
		Items []struct {
			Metadata client.ObjectMeta `json:"metadata"`
		} `json:"items"`
	}
	if json.Unmarshal(response.Body, &list) != nil || len(list.Items) == 0 {
		return namespace, name
	}
	found := list.Items[0].Metadata
	return found.Namespace, found.Name
}
