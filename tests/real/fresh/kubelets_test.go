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

	"weir.dev/tests/real/audit"
	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/modes"
	"weir.dev/tests/real/wait"
)

// The resources that a kubelet and kube-proxy watch.
var (
	secrets        = kind{"Secret", "v1", "/api/v1", "secrets"}
	pods           = kind{"Pod", "v1", "/api/v1", "pods"}
	nodes          = kind{"Node", "v1", "/api/v1", "nodes"}
	services       = kind{"Service", "v1", "/api/v1", "services"}
	endpointSlices = kind{"EndpointSlice", "discovery.k8s.io/v1", "/apis/discovery.k8s.io/v1", "endpointslices"}
	csiDrivers     = kind{"CSIDriver", "storage.k8s.io/v1", "/apis/storage.k8s.io/v1", "csidrivers"}
	runtimeClasses = kind{"RuntimeClass", "node.k8s.io/v1", "/apis/node.k8s.io/v1", "runtimeclasses"}

	kubeletKinds = []kind{secrets, configMaps, pods, nodes, services, endpointSlices, csiDrivers, runtimeClasses}
	kubeletNames = []string{
		"secrets", "configmaps", "pods", "nodes", "services", "endpointslices.discovery.k8s.io", "csidrivers.storage.k8s.io",
		"runtimeclasses.node.k8s.io",
	}
)

const (
	kubeletCount  = 20
	kubeletSpaces = 4
	kubeletEvery  = 50 * time.Millisecond // interval between node starts
	// kubeletGivesUp is the kubelet's timeout for a mounted object to sync, after which it retries the pod
	// later.
	kubeletGivesUp = time.Second
	// mostLate is the fraction of mounted objects that may miss that timeout, to tolerate a busy machine.
	mostLate = 0.05
)

// following is one of a node's watches and the state it has delivered.
type following struct {
	kind     kind
	space    string
	selector string
	isMount  bool // a Secret or ConfigMap that a pod mounts

	stream *client.Stream
	took   time.Duration // time to the end of the initial events
	held   map[string]uint64
}

// TestKubeletsOfAFleetCostUpstreamProofsOnly opens the watches of many kubelets and kube-proxies while
// another resource is busy. They must sync in time, stay in sync, and be served by mirrors.
func TestKubeletsOfAFleetCostUpstreamProofsOnly(t *testing.T) {
	judgesWeirItself(t)
	if !modes.IsLong() {
		t.Skip("what comes in time is for a machine that does nothing else: the long mode")
	}
	spaces := furnish(t)
	others := gather(t, gauges)
	for name, topology := range topologies {
		t.Run(name, func(t *testing.T) {
			weir, err := plane.StartTopology(t.Context(), fmt.Sprintf("kubelets-%d", serial.Add(1)), topology, kubeletNames)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(weir.Kill)
			since, role := time.Now(), fmt.Sprintf("kubelet-%d", serial.Add(1))
			all := startNodes(t, weir, role, spaces)
			assertInTime(t, all)
			assertProofsOnly(t, role, since, len(all))
			change(t, spaces)
			assertInSync(t, all)
		})
	}
	others.assertBusy(t)
}

// furnish creates the objects that nodes watch, and returns the pods' namespaces.
func furnish(t testing.TB) []string {
	t.Helper()
	create := func(k kind, space, name, more string) {
		body := fmt.Appendf(nil, `{"apiVersion":%q,"kind":%q,"metadata":{"name":%q}%s}`, k.apiVersion, k.name, name, more)
		mustWrite(t, http.MethodPost, k.in(space), body)
	}
	var spaces []string
	for range kubeletSpaces {
		space := namespace(t, "mounts")
		spaces = append(spaces, space)
		create(services, space, "front", `,"spec":{"ports":[{"port":80}]}`)
		create(endpointSlices, space, "front-1", `,"addressType":"IPv4","endpoints":[]`)
		for _, name := range []string{"first", "second"} {
			create(secrets, space, name, "")
			create(configMaps, space, name, "")
		}
	}
	create(csiDrivers, "", "disks.weir.test", `,"spec":{}`)
	create(runtimeClasses, "", "sandboxed", `,"handler":"sandboxed"`)
	for n := range kubeletCount {
		create(nodes, "", nodeName(n), "")
		create(pods, spaces[n%kubeletSpaces], nodeName(n), fmt.Sprintf(`,"spec":{"nodeName":%q,"containers":[{"name":"main","image":"none"}]}`, nodeName(n)))
	}
	return spaces
}

func nodeName(n int) string { return fmt.Sprintf("kubelet-%d", n) }

// followed returns the n-th node's watches.
func followed(n int, spaces []string) []*following {
	field := func(name, value string) string { return "fieldSelector=" + url.QueryEscape(name+"="+value) }
	ofNode := field("spec.nodeName", nodeName(n))
	proxied := "labelSelector=" + url.QueryEscape("!service.kubernetes.io/headless,!service.kubernetes.io/service-proxy-name")
	all := []*following{
		{kind: services, selector: proxied}, {kind: endpointSlices, selector: proxied}, {kind: csiDrivers}, {kind: runtimeClasses},
		{kind: nodes, selector: field("metadata.name", nodeName(n))}, {kind: pods, selector: ofNode},
	}
	for turn, name := range []string{"first", "second"} {
		space := spaces[(n+turn)%len(spaces)]
		for _, k := range []kind{secrets, configMaps} {
			all = append(all, &following{kind: k, space: space, selector: field("metadata.name", name), isMount: true})
		}
	}
	return all
}

// startNodes starts the nodes at intervals and waits until all their watches have synced.
func startNodes(t *testing.T, weir *cluster.Weir, role string, spaces []string) []*following {
	t.Helper()
	var all []*following
	var group sync.WaitGroup
	failed := make(chan error, 1<<10)
	for n := range kubeletCount {
		c := caller(t, weir.Endpoint(n), role)
		for _, f := range followed(n, spaces) {
			all = append(all, f)
			group.Go(func() {
				if err := f.begin(t.Context(), c); err != nil {
					failed <- fmt.Errorf("%s: %w", f.path(""), err)
				}
			})
		}
		wait.Sleep(t.Context(), kubeletEvery)
	}
	group.Wait()
	close(failed)
	if number := len(failed); number > 0 {
		t.Fatalf("%d of %d streams failed, first: %v", number, len(all), <-failed)
	}
	return all
}

func (f *following) path(query string) string { return f.kind.in(f.space) + "?" + query + f.selector }

// begin opens the watch, retrying after a 429, and reads its initial events.
func (f *following) begin(ctx context.Context, c *client.Client) error {
	began := time.Now()
	for {
		var err error
		f.held = map[string]uint64{}
		f.stream, err = c.WatchBuffered(ctx, f.path("watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true&"), ahead)
		var refused *client.StatusError
		if errors.As(err, &refused) && refused.Answer.Status == http.StatusTooManyRequests && time.Since(began) < streamLimit {
			wait.Sleep(ctx, time.Second)
			continue
		}
		if err != nil {
			return err
		}
		break
	}
	for isOver := false; !isOver; {
		event, err := f.stream.Next(streamLimit)
		if err == nil {
			isOver, err = f.take(event)
		}
		if err != nil {
			return err
		}
	}
	f.took = time.Since(began)
	return nil
}

// take applies an event and reports whether it ends the initial events.
func (f *following) take(event client.Event) (bool, error) {
	object := event.Meta()
	switch event.Type {
	case "ADDED", "MODIFIED":
		f.held[object.Key()] = object.RV()
	case "DELETED":
		delete(f.held, object.Key())
	case "BOOKMARK":
		return object.EndsInitialEvents(), nil
	default:
		return false, fmt.Errorf("in a stream: %s", event.Line)
	}
	return false, nil
}

func assertInTime(t *testing.T, all []*following) {
	t.Helper()
	var times []time.Duration
	late := 0
	for _, f := range all {
		if f.isMount {
			times = append(times, f.took)
			if f.took > kubeletGivesUp {
				late++
			}
		}
	}
	slices.Sort(times)
	t.Logf("%d objects that pods mount: half within %s, the last after %s", len(times), times[len(times)/2], times[len(times)-1])
	if share := float64(late) / float64(len(times)); share > mostLate {
		t.Errorf("%d of %d came after kubelets gave up", late, len(times))
	}
}

// assertProofsOnly checks in the audit logs that mirrors served the nodes' watches, and that weir sent no
// more freshness probes than the nodes would have sent requests.
func assertProofsOnly(t *testing.T, role string, since time.Time, made int) {
	t.Helper()
	passed := spans(t, audit.Filter{AgentPrefix: "fresh-" + role + "/"})
	questions := 0
	for _, k := range kubeletKinds {
		own := of(spans(t, audit.Filter{Since: since, Resource: k.plural, Verb: "list"}), audit.Feed)
		for _, s := range keep(own, fillsMirror) {
			t.Errorf("weir listed a kind again: %s", s)
		}
		questions += len(own)
	}
	t.Logf("%d streams: %d requests of nodes at upstream, %d questions of weir", made, len(passed), questions)
	if share := 1 - float64(len(passed))/float64(made); share < busyShare {
		t.Errorf("upstream saw %d requests of nodes for %d streams, one: %s", len(passed), made, passed[0])
	}
	if questions > made {
		t.Errorf("weir asked upstream %d times for %d streams", questions, made)
	}
}

// change updates most of the watched objects and recreates the rest under the same name.
func change(t *testing.T, spaces []string) {
	t.Helper()
	version := int(serial.Add(1))
	patch := func(k kind, space, name string) {
		mustWrite(t, http.MethodPatch, k.in(space)+"/"+name, k.object(name, version))
	}
	for _, space := range spaces {
		patch(services, space, "front")
		patch(endpointSlices, space, "front-1")
		for _, k := range []kind{secrets, configMaps} {
			patch(k, space, "first")
			mustWrite(t, http.MethodDelete, k.in(space)+"/second", nil)
			mustWrite(t, http.MethodPost, k.in(space), k.object("second", version))
		}
	}
	patch(csiDrivers, "", "disks.weir.test")
	patch(runtimeClasses, "", "sandboxed")
	for n := range kubeletCount {
		patch(nodes, "", nodeName(n))
		patch(pods, spaces[n%len(spaces)], nodeName(n))
	}
}

// assertInSync waits until each watch's state matches upstream.
func assertInSync(t *testing.T, all []*following) {
	t.Helper()
	upstream, truths := direct(t), map[string]map[string]uint64{}
	for _, f := range all {
		path := f.path("")
		if truths[path] == nil {
			list, err := readList(t.Context(), upstream, path)
			if err != nil {
				t.Fatal(err)
			}
			truths[path] = map[string]uint64{}
			for _, item := range list.Items {
				object, err := client.ParseObject(item)
				if err != nil {
					t.Fatal(err)
				}
				truths[path][object.Key()] = object.RV()
			}
		}
		if len(truths[path]) == 0 {
			t.Errorf("%s finds nothing", path)
		}
		for !maps.Equal(f.held, truths[path]) {
			event, err := f.stream.Next(streamLimit)
			if err == nil {
				_, err = f.take(event)
			}
			if err != nil {
				t.Fatalf("%s shows %v, upstream holds %v: %v", path, f.held, truths[path], err)
			}
		}
	}
}
