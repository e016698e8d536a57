// Tests of Tables from mirrors.

package suite

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// tableResource is a resource whose Tables weir mirrors.
type tableResource struct {
	resource
	isClusterScoped bool
	content         string // the members of a valid object other than its type and metadata
	fieldSelector   string // selects the objects with that content, and may use a field outside metadata
}

const podTemplate = `"selector":{"matchLabels":{"a":"b"}},"template":{"metadata":{"labels":{"a":"b"}},` +
	`"spec":{"containers":[{"name":"c","image":"i&j"}]}}`

var (
	tablePods = tableResource{
		resource{"Pod", "v1", "/api/v1", "pods"}, false,
		`"spec":{"hostNetwork":true,"containers":[{"name":"c","image":"i"}]}`, "spec.hostNetwork=true,status.phase=Pending",
	}
	tableResources = []tableResource{
		tablePods,
		{resource{"Node", "v1", "/api/v1", "nodes"}, true, `"spec":{"unschedulable":true}`, "spec.unschedulable=true"},
		{resource{"Namespace", "v1", "/api/v1", "namespaces"}, true, `"spec":{}`, "status.phase=Active"},
		{resource{"Service", "v1", "/api/v1", "services"}, false, `"spec":{"clusterIP":"None","ports":[{"port":80}]}`, "spec.clusterIP=None"},
		{configMaps, false, `"data":{"a":"1"}`, "metadata.name!=x"},
		{
			resource{"PersistentVolumeClaim", "v1", "/api/v1", "persistentvolumeclaims"}, false,
			`"spec":{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Gi"}}}`, "metadata.name!=x",
		},
		{resource{"Deployment", "apps/v1", "/apis/apps/v1", "deployments"}, false, `"spec":{` + podTemplate + `}`, "metadata.name!=x"},
		{resource{"ReplicaSet", "apps/v1", "/apis/apps/v1", "replicasets"}, false, `"spec":{` + podTemplate + `}`, "metadata.name!=x"},
		{resource{"StatefulSet", "apps/v1", "/apis/apps/v1", "statefulsets"}, false, `"spec":{` + podTemplate + `}`, "metadata.name!=x"},
		{resource{"DaemonSet", "apps/v1", "/apis/apps/v1", "daemonsets"}, false, `"spec":{` + podTemplate + `}`, "metadata.name!=x"},
		{
			resource{"EndpointSlice", "discovery.k8s.io/v1", "/apis/discovery.k8s.io/v1", "endpointslices"}, false,
			`"addressType":"IPv4","endpoints":[{"addresses":["10.1.2.3"]}]`, "metadata.name!=x",
		},
	}
)

// TestTables runs a weir of its own, so that it decides when each Table mirror starts. It does not run in
// parallel with other tests, because they compare lists of all nodes.
func TestTables(t *testing.T) {
	mirrors := []string{"gauges.metering.weir.test", "jobs.batch"}
	for _, k := range tableResources {
		group, _, isNamed := strings.Cut(k.apiVersion, "/")
		if isNamed {
			mirrors = append(mirrors, k.plural+"."+group)
		} else {
			mirrors = append(mirrors, k.plural)
		}
	}
	w, err := plane.StartTopology(t.Context(), "tables", cluster.TopologyFromEnv(), mirrors)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Kill)
	at := w.Endpoint(0)

	t.Run("kubectl", func(t *testing.T) { testKubectlUsesTheMirror(t, at) })
	t.Run("restarts", func(t *testing.T) { t.Parallel(); testRestartsFollowTheClock(t, at) })
	t.Run("passed", func(t *testing.T) { t.Parallel(); testOtherTablesArePassed(t, at) })
	for _, k := range tableResources {
		t.Run(k.plural, func(t *testing.T) { t.Parallel(); testTablesEqualUpstream(t, at, k) })
	}
}

// testKubectlUsesTheMirror checks that already the first `kubectl get pods -A --watch` stays away from upstream.
func testKubectlUsesTheMirror(t *testing.T, at client.Endpoint) {
	ns := createNamespace(t)
	upstream := upstreamClient(t, cluster.AdminToken)
	write(t, upstream, http.MethodPost, tablePods.collectionPath(ns), tablePods.manifest("listed", ns))
	kubectlReads := func(since time.Time) []audit.Entry {
		return slices.DeleteFunc(auditedRequests(t, audit.Filter{AgentPrefix: "kubectl", Since: since}), func(entry audit.Entry) bool {
			return !strings.Contains(entry.String(), "/api/v1/pods")
		})
	}
	began := time.Now()
	err := client.Repeat(func() ([]client.SlowPass, error) {
		// The end of the subtest ends kubectl's watch.
		t.Run("reads", func(t *testing.T) { readPodsWithKubectl(t, at, ns) })
		return at.AccessLog.SlowPasses(audit.IDs(kubectlReads(began)))
	})
	if passed := kubectlReads(began); err != nil || len(passed) > 0 && !plane.Weir.Plain {
		t.Errorf("%d of kubectl's reads reached upstream: %v", len(passed), err)
	}
	// Sorting needs whole objects in the rows, so this read is passed through.
	began = time.Now()
	if kubectlFor(t, at).run("", "get", "pods", "-A", "--sort-by=.metadata.name"); len(kubectlReads(began)) == 0 {
		t.Error("the audit log does not show kubectl's reads")
	}
}

// readPodsWithKubectl expects the pod "listed" and a new pod in a watch, and then the new pod in a paged list.
func readPodsWithKubectl(t *testing.T, at client.Endpoint, ns string) {
	k := kubectlFor(t, at)
	lines := k.follow("get", "pods", "-A", "--watch", "--no-headers")
	awaitRow := func(name string) {
		t.Helper()
		for {
			line, err := readLine(lines)
			if err != nil {
				t.Fatalf("kubectl does not print pod %s: %v", name, err)
			}
			if strings.HasPrefix(strings.Join(strings.Fields(line), " "), ns+" "+name+" 0/1 Pending 0 ") {
				return
			}
		}
	}
	awaitRow("listed")
	watched := fmt.Sprint("watched-", nextID.Add(1))
	write(t, upstreamClient(t, cluster.AdminToken), http.MethodPost, tablePods.collectionPath(ns), tablePods.manifest(watched, ns))
	awaitRow(watched)
	if out := k.run("", "get", "pods", "-A", "--chunk-size=2"); !strings.Contains(out, " "+watched+" ") {
		t.Errorf("kubectl get pods -A prints:\n%s", out)
	}
}

// testTablesEqualUpstream compares lists, pages, watches and shards of one resource.
func testTablesEqualUpstream(t *testing.T, at client.Endpoint, k tableResource) {
	id := createNamespace(t)
	path := k.collectionPath(id)
	if k.isClusterScoped {
		path = k.collectionPath("")
	}
	c := newTableComparer(t, at, path)
	own := "&labelSelector=table%3D" + id

	var first, last uint64
	for i := range 5 {
		name := fmt.Sprintf("%s-%d", id, i)
		last = write(t, c.writer, http.MethodPost, path, k.manifest(name, id))
		if i == 0 {
			first = last
		}
		t.Cleanup(func() { c.remove(path + "/" + name) })
	}
	object := func(i int) string { return fmt.Sprintf("%s/%s-%d", path, id, i) }
	live := watchMirrored(t, c.weir, fmt.Sprintf("%s?watch=1&resourceVersion=%d%s", path, first, own))
	write(t, c.writer, http.MethodPatch, object(1), []byte(`{"metadata":{"labels":{"table":"other"}}}`))
	c.remove(object(2))
	last = write(t, c.writer, http.MethodPatch, object(3), []byte(`{"metadata":{"annotations":{"last":"<\n>"}}}`))
	var types []string
	for reached := first; reached < last; {
		event := live.Must(t, waitTimeout)
		types, reached = append(types, event.Type), event.Meta().RV()
	}
	if len(types) < 7 || !slices.Contains(types, "DELETED") {
		t.Fatalf("the live watch has the events %v", types)
	}

	exact := fmt.Sprintf("?resourceVersionMatch=Exact&resourceVersion=%d", last)
	fields := "&fieldSelector=" + url.QueryEscape(k.fieldSelector)
	for _, query := range []string{"", own, own + fields, own + "&pretty=true", "&includeObject=Metadata"} {
		if rows := len(c.list(path + exact + query).Rows); rows < 3 {
			t.Errorf("%s: %d rows, want at least 3", query, rows)
		}
	}
	c.list(k.collectionPath("") + exact)
	c.list(path + exact + "&labelSelector=none")
	c.list(path + exact + "&fieldSelector=metadata.name%3D" + id + "-0")
	for page := c.list(path + exact + "&limit=3"); page.Metadata.Continue != ""; {
		page = c.list(path + "?limit=25&continue=" + url.QueryEscape(page.Metadata.Continue))
	}

	replay := fmt.Sprintf("%s?watch=1&resourceVersion=%d%s", path, first, own)
	c.watch(replay, len(types))
	c.watch(replay+fields, 5)
	if modes.IsOldest() {
		return // it has neither streaming lists nor shard selectors
	}
	c.streamedList(fmt.Sprintf("%s?watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"+
		"&resourceVersion=%d&fieldSelector=metadata.name%%3D%s-0", path, last, id))

	c.upstream = gatedClient(t).WithAccept(tableAccept)
	for _, shard := range partition("uid", 2) {
		c.list(path + exact + own + shard.query())
	}
	whole := partition("uid", 1)[0].query()
	c.list(path + exact + own + whole)
	c.watch(replay+whole, len(types))
}

// testRestartsFollowTheClock compares pods whose containers restarted between seconds and decades ago, and again
// once the ages of the unchanged pods have moved on.
func testRestartsFollowTheClock(t *testing.T, at client.Endpoint) {
	ns := createNamespace(t)
	path := tablePods.collectionPath(ns)
	c := newTableComparer(t, at, path)
	const day = 24 * time.Hour
	container := func(name string, restarts int, ago time.Duration, rest string) string {
		finished := time.Now().Add(-ago).UTC().Format(time.RFC3339)
		return fmt.Sprintf(`{"name":%q,"restartCount":%d,"lastState":{"terminated":{"exitCode":1,"finishedAt":%q}},%s}`, name, restarts, finished, rest)
	}
	const running, waiting, done = `"started":true,"state":{"running":{}}`, `"state":{"waiting":{}}`, `"state":{"terminated":{"exitCode":0}}`
	regular := `"containerStatuses":[` + container("c", 1, 5*day, running) + "," + container("d", 2, 4*day, running) + "]"
	withInit := func(setup, sidecar, rest string) string {
		return `"initContainerStatuses":[` + container("setup", 4, time.Hour, setup) + "," + container("sidecar", 8, 5*time.Hour, sidecar) + "]," + rest
	}
	const initialized = `,"conditions":[{"type":"Initialized","status":"True"}]`
	statuses := []string{
		regular, regular + `,"phase":"Succeeded"`,
		withInit(waiting, waiting, regular), withInit(done, waiting, regular), withInit(done, running, regular),
		withInit(waiting, running, regular+initialized), withInit(done, waiting, regular+initialized),
		`"containerStatuses":[{"name":"c","restartCount":2}]`,
		`"containerStatuses":[` + container("c", 0, time.Hour, running) + "]",
	}
	for _, ago := range []time.Duration{
		-time.Hour, 5 * time.Second, 3 * time.Minute, time.Hour, 4*time.Hour + 5*time.Minute, 30 * time.Hour,
		3*day + 2*time.Hour, 400 * day, 800 * day, 20_000 * day,
	} {
		statuses = append(statuses, `"containerStatuses":[`+container("c", 3, ago, running)+"]")
	}
	pod := tablePods
	pod.content = `"spec":{"initContainers":[{"name":"setup","image":"i"},{"name":"sidecar","image":"i","restartPolicy":"Always"}],` +
		`"containers":[{"name":"c","image":"i"},{"name":"d","image":"i"}]}`
	var last uint64
	for i, status := range statuses {
		name := fmt.Sprintf("p-%02d", i)
		write(t, c.writer, http.MethodPost, path, pod.manifest(name, ns))
		last = write(t, c.writer, http.MethodPatch, path+"/"+name+"/status", []byte(`{"status":{`+status+`}}`))
	}

	exact := fmt.Sprintf("%s?resourceVersionMatch=Exact&resourceVersion=%d", path, last)
	replay := fmt.Sprintf("%s?watch=1&resourceVersion=%d", path, last-1)
	awaitMirrorAs(t, c.weir, tableEncoding, path, last)
	c.list(exact)
	c.watch(replay, 1)
	young := c.upstream.Get(t, exact).Body
	if timed := bytes.Count(young, []byte(` ago)"`)); timed != len(statuses)-2 {
		t.Fatalf("%d of %d rows show the time of a restart", timed, len(statuses))
	}
	wait.Eventually(t, "the ages move on", waitTimeout, func() error {
		if bytes.Equal(c.upstream.Get(t, exact).Body, young) {
			return errors.New("unchanged")
		}
		return nil
	})
	c.list(exact)
	c.watch(replay, 1)
}

// testOtherTablesArePassed requests Tables that no mirror holds, while the Table mirror of pods is running.
func testOtherTablesArePassed(t *testing.T, at client.Endpoint) {
	weir := clientAt(t, at, cluster.AdminToken)
	const pods = "/api/v1/namespaces/lock/pods?resourceVersion=0"
	for _, r := range []struct{ path, accept string }{
		{"/apis/batch/v1/jobs?resourceVersion=0", tableAccept},
		{gauges.collectionPath("lock") + "?resourceVersion=0", tableAccept},
		{"/api/v1/namespaces/lock?resourceVersion=0", tableAccept},
		{pods + "&includeObject=Object", tableAccept},
		{pods + "&includeObject=None", tableAccept},
		{pods + "&-=true", tableAccept},
		{pods, "application/json;as=Table;g=meta.k8s.io;v=v1beta1"},
		{pods, "application/yaml;as=Table" + metaParams},
	} {
		response := getAs(t, weir, r.accept, r.path)
		by := response.Header.Get(client.AnsweredByHeader)
		want := "passed; encoding"
		if strings.HasSuffix(r.path, "&-=true") {
			want = "passed; options"
		}
		if response.Status != http.StatusOK || !bytes.Contains(response.Body, []byte("columnDefinitions")) || by != want && !plane.Weir.Plain {
			t.Errorf("%s as %s: %d from %q: %s", r.path, r.accept, response.Status, by, client.Excerpt(response.Body))
		}
	}
	// A Table mirror has this version on the wire, and no client may reach the mirror by it.
	for _, path := range []string{"/api/v1%2Btable", "/apis/apps/v1%2Btable", "/api/v1+table/pods?resourceVersion=0"} {
		if response := getAs(t, weir, metadataJSON.list+",application/json", path); response.Status != http.StatusNotFound {
			t.Errorf("%s: %d %s, want 404", path, response.Status, client.Excerpt(response.Body))
		}
	}
}

func (k tableResource) manifest(name, label string) []byte {
	return fmt.Appendf(nil, `{"apiVersion":%q,"kind":%q,"metadata":{"name":%q,"labels":{"table":%q}},%s}`, k.apiVersion, k.name, name, label, k.content)
}
