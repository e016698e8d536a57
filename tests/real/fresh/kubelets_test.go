// Tests of kubelet and kube-proxy watches.

package fresh

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// The resources that a kubelet and kube-proxy watch.
var (
	secrets        = resource{"Secret", "v1", "/api/v1", "secrets"}
	pods           = resource{"Pod", "v1", "/api/v1", "pods"}
	nodes          = resource{"Node", "v1", "/api/v1", "nodes"}
	services       = resource{"Service", "v1", "/api/v1", "services"}
	endpointSlices = resource{"EndpointSlice", "discovery.k8s.io/v1", "/apis/discovery.k8s.io/v1", "endpointslices"}
	csiDrivers     = resource{"CSIDriver", "storage.k8s.io/v1", "/apis/storage.k8s.io/v1", "csidrivers"}
	runtimeClasses = resource{"RuntimeClass", "node.k8s.io/v1", "/apis/node.k8s.io/v1", "runtimeclasses"}

	kubeletResources = []resource{secrets, configMaps, pods, nodes, services, endpointSlices, csiDrivers, runtimeClasses}
	kubeletNames     = []string{
		"secrets", "configmaps", "pods", "nodes", "services", "endpointslices.discovery.k8s.io", "csidrivers.storage.k8s.io",
		"runtimeclasses.node.k8s.io",
	}
)

const (
	kubeletCount         = 20
	kubeletNamespaces    = 4
	kubeletStartInterval = 50 * time.Millisecond // interval between node starts
)

// nodeWatch is one of a node's watches and the state it has delivered.
type nodeWatch struct {
	kind     resource
	ns       string
	selector string
	isMount  bool // a Secret or ConfigMap that a pod mounts

	stream  *client.Stream
	elapsed time.Duration // time to the end of the initial events
	state   map[string]uint64
}

// TestKubeletWatchesSendOnlyProofsUpstream opens the watches of many kubelets and kube-proxies while
// another resource is busy. They must sync, stay in sync, and be served by mirrors.
func TestKubeletWatchesSendOnlyProofsUpstream(t *testing.T) {
	skipInPlainMode(t)
	modes.SkipUnlessLong(t)
	namespaces := createNodeObjects(t)
	others := startBackgroundWriter(t, gauges)
	for name, topology := range topologies {
		t.Run(name, func(t *testing.T) {
			weir, err := plane.StartTopology(t.Context(), fmt.Sprintf("kubelets-%d", nextID.Add(1)), topology, kubeletNames)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(weir.Kill)
			since, role := time.Now(), fmt.Sprintf("kubelet-%d", nextID.Add(1))
			all := startNodes(t, weir, role, namespaces)
			logSyncTimes(t, all)
			assertProofsOnly(t, role, since, len(all))
			updateNodeObjects(t, namespaces)
			assertInSync(t, all)
		})
	}
	others.assertBusy(t)
}

// createNodeObjects creates the objects that nodes watch, and returns the pods' namespaces.
func createNodeObjects(t testing.TB) []string {
	t.Helper()
	create := func(k resource, ns, name, more string) {
		body := fmt.Appendf(nil, `{"apiVersion":%q,"kind":%q,"metadata":{"name":%q}%s}`, k.apiVersion, k.name, name, more)
		mustWrite(t, http.MethodPost, k.collectionPath(ns), body)
	}
	var namespaces []string
	for range kubeletNamespaces {
		ns := createNamespace(t, "mounts")
		namespaces = append(namespaces, ns)
		create(services, ns, "front", `,"spec":{"ports":[{"port":80}]}`)
		create(endpointSlices, ns, "front-1", `,"addressType":"IPv4","endpoints":[]`)
		for _, name := range []string{"first", "second"} {
			create(secrets, ns, name, "")
			create(configMaps, ns, name, "")
		}
	}
	create(csiDrivers, "", "disks.weir.test", `,"spec":{}`)
	create(runtimeClasses, "", "sandboxed", `,"handler":"sandboxed"`)
	for n := range kubeletCount {
		create(nodes, "", nodeName(n), "")
		create(pods, namespaces[n%kubeletNamespaces], nodeName(n), fmt.Sprintf(`,"spec":{"nodeName":%q,"containers":[{"name":"main","image":"none"}]}`, nodeName(n)))
	}
	return namespaces
}

func nodeName(n int) string { return fmt.Sprintf("kubelet-%d", n) }

// nodeWatches returns the n-th node's watches.
func nodeWatches(n int, namespaces []string) []*nodeWatch {
	field := func(name, value string) string { return "fieldSelector=" + url.QueryEscape(name+"="+value) }
	ofNode := field("spec.nodeName", nodeName(n))
	proxied := "labelSelector=" + url.QueryEscape("!service.kubernetes.io/headless,!service.kubernetes.io/service-proxy-name")
	all := []*nodeWatch{
		{kind: services, selector: proxied}, {kind: endpointSlices, selector: proxied}, {kind: csiDrivers}, {kind: runtimeClasses},
		{kind: nodes, selector: field("metadata.name", nodeName(n))}, {kind: pods, selector: ofNode},
	}
	for iteration, name := range []string{"first", "second"} {
		ns := namespaces[(n+iteration)%len(namespaces)]
		for _, k := range []resource{secrets, configMaps} {
			all = append(all, &nodeWatch{kind: k, ns: ns, selector: field("metadata.name", name), isMount: true})
		}
	}
	return all
}

// startNodes starts the nodes at intervals and waits until all their watches have synced.
func startNodes(t *testing.T, weir *cluster.Weir, role string, namespaces []string) []*nodeWatch {
	t.Helper()
	var all []*nodeWatch
	var group sync.WaitGroup
	failed := make(chan error, 1<<10)
	for n := range kubeletCount {
		c := weirClient(t, weir.Endpoint(n), role)
		for _, f := range nodeWatches(n, namespaces) {
			all = append(all, f)
			group.Go(func() {
				if err := f.start(t.Context(), c); err != nil {
					failed <- fmt.Errorf("%s: %w", f.path(""), err)
				}
			})
		}
		wait.Sleep(t.Context(), kubeletStartInterval)
	}
	group.Wait()
	close(failed)
	if number := len(failed); number > 0 {
		t.Fatalf("%d of %d streams failed, first: %v", number, len(all), <-failed)
	}
	return all
}

func (f *nodeWatch) path(query string) string {
	return f.kind.collectionPath(f.ns) + "?" + query + f.selector
}

// start opens the watch, retrying after a 429, and reads its initial events.
func (f *nodeWatch) start(ctx context.Context, c *client.Client) error {
	startTime := time.Now()
	for {
		var err error
		f.state = map[string]uint64{}
		f.stream, err = c.WatchBuffered(ctx, f.path("watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true&"), eventBufferSize)
		var rejected *client.StatusError
		if errors.As(err, &rejected) && rejected.Answer.Status == http.StatusTooManyRequests && time.Since(startTime) < eventTimeout {
			wait.Sleep(ctx, time.Second)
			continue
		}
		if err != nil {
			return err
		}
		break
	}
	for isDone := false; !isDone; {
		event, err := f.stream.Next(eventTimeout)
		if err == nil {
			isDone, err = f.apply(event)
		}
		if err != nil {
			return err
		}
	}
	f.elapsed = time.Since(startTime)
	return nil
}

// apply applies an event and reports whether it ends the initial events.
func (f *nodeWatch) apply(event client.Event) (bool, error) {
	object := event.Meta()
	switch event.Type {
	case "ADDED", "MODIFIED":
		f.state[object.Key()] = object.RV()
	case "DELETED":
		delete(f.state, object.Key())
	case "BOOKMARK":
		return object.EndsInitialEvents(), nil
	default:
		return false, fmt.Errorf("unexpected watch event: %s", event.Line)
	}
	return false, nil
}

func logSyncTimes(t *testing.T, all []*nodeWatch) {
	t.Helper()
	var times []time.Duration
	for _, f := range all {
		if f.isMount {
			times = append(times, f.elapsed)
		}
	}
	slices.Sort(times)
	t.Logf("%d objects that pods mount: half within %s, the last after %s", len(times), times[len(times)/2], times[len(times)-1])
}

// assertProofsOnly checks in the audit logs that mirrors served the nodes' watches, and that weir sent no
// more freshness probes than the nodes would have sent requests.
func assertProofsOnly(t *testing.T, role string, since time.Time, created int) {
	t.Helper()
	passed := spans(t, audit.Filter{AgentPrefix: "fresh-" + role + "/"})
	probes := 0
	for _, k := range kubeletResources {
		own := spansFrom(spans(t, audit.Filter{Since: since, Resource: k.plural, Verb: "list"}), audit.Feed)
		for _, s := range filterSpans(own, isInitialList) {
			t.Errorf("weir relisted a resource: %s", s)
		}
		probes += len(own)
	}
	t.Logf("%d watches: %d node requests and %d probes reached upstream", created, len(passed), probes)
	if share := 1 - float64(len(passed))/float64(created); share < busyHitRate {
		t.Errorf("upstream saw %d requests of nodes for %d streams, one: %s", len(passed), created, passed[0])
	}
	if probes > created {
		t.Errorf("weir sent %d upstream requests for %d watches", probes, created)
	}
}

// updateNodeObjects updates most of the watched objects and recreates the rest under the same name.
func updateNodeObjects(t *testing.T, namespaces []string) {
	t.Helper()
	version := int(nextID.Add(1))
	patch := func(k resource, ns, name string) {
		mustWrite(t, http.MethodPatch, k.collectionPath(ns)+"/"+name, k.object(name, version))
	}
	for _, ns := range namespaces {
		patch(services, ns, "front")
		patch(endpointSlices, ns, "front-1")
		for _, k := range []resource{secrets, configMaps} {
			patch(k, ns, "first")
			mustWrite(t, http.MethodDelete, k.collectionPath(ns)+"/second", nil)
			mustWrite(t, http.MethodPost, k.collectionPath(ns), k.object("second", version))
		}
	}
	patch(csiDrivers, "", "disks.weir.test")
	patch(runtimeClasses, "", "sandboxed")
	for n := range kubeletCount {
		patch(nodes, "", nodeName(n))
		patch(pods, namespaces[n%len(namespaces)], nodeName(n))
	}
}

// assertInSync waits until each watch's state matches upstream.
func assertInSync(t *testing.T, all []*nodeWatch) {
	t.Helper()
	upstream, histories := upstreamClient(t), map[string]map[string]uint64{}
	for _, f := range all {
		path := f.path("")
		if histories[path] == nil {
			list, err := readList(t.Context(), upstream, path)
			if err != nil {
				t.Fatal(err)
			}
			histories[path] = map[string]uint64{}
			for _, item := range list.Items {
				object, err := client.ParseObject(item)
				if err != nil {
					t.Fatal(err)
				}
				histories[path][object.Key()] = object.RV()
			}
		}
		if len(histories[path]) == 0 {
			t.Errorf("%s finds nothing", path)
		}
		for !maps.Equal(f.state, histories[path]) {
			event, err := f.stream.Next(eventTimeout)
			if err == nil {
				_, err = f.apply(event)
			}
			if err != nil {
				t.Fatalf("%s has %v, upstream has %v: %v", path, f.state, histories[path], err)
			}
		}
	}
}
