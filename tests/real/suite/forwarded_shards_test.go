// Tests of shard selectors that no mirror serves, before apiservers with and without the feature.

package suite

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// requireWeir skips a test of a feature that kube-apiserver does not have.
func requireWeir(t *testing.T) {
	t.Helper()
	if plane.Weir.Plain {
		t.Skip("the test needs weir")
	}
}

// weirBefore starts a weir that mirrors config maps from the given apiservers.
func weirBefore(t *testing.T, instances ...*cluster.Instance) client.Endpoint {
	t.Helper()
	w, err := plane.StartBefore(t.Context(), fmt.Sprintf("before-%d", nextID.Add(1)), []string{"configmaps"}, instances...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Kill)
	return w.Endpoint(0)
}

// rejectedWeirBefore starts a weir whose own token the apiserver rejects, and returns an administrator's client of it.
func rejectedWeirBefore(t *testing.T, instance *cluster.Instance) *client.Client {
	t.Helper()
	name := fmt.Sprintf("rejected-%d", nextID.Add(1))
	kubeconfig, err := plane.WriteKubeconfig(name, instance.Direct(), "unknown-token")
	if err != nil {
		t.Fatal(err)
	}
	fleet, err := plane.Deploy(t.Context(), cluster.Deployment{Name: name, Kubeconfig: kubeconfig, HasOneAddress: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(fleet.Close)
	weir := clientAt(t, fleet.Proxies[0].Endpoint(), cluster.AdminToken)
	wait.Eventually(t, "weir listens", waitTimeout, func() error {
		_, err := weir.Send(t.Context(), client.Request{Path: "/version"})
		return err
	})
	return weir
}

// objectsOf parses the items of a JSON list.
func objectsOf(t testing.TB, response client.Response) (objects []client.Object) {
	t.Helper()
	for _, item := range parseList(t, response.Body).Items {
		object, err := client.ParseObject(item)
		if err != nil {
			t.Fatal(err)
		}
		objects = append(objects, object)
	}
	return objects
}

// namesIn returns the sorted names of the objects in a range.
func namesIn(objects []client.Object, r shardRange) (names []string) {
	for _, object := range objects {
		if r.contains(object) {
			names = append(names, object.Metadata.Name)
		}
	}
	slices.Sort(names)
	return names
}

// assertRefusal asserts the status of a response and a part of its message.
func assertRefusal(t testing.TB, c *client.Client, r client.Request, status int, text string) {
	t.Helper()
	if got := c.Must(t, r); got.Status != status || !strings.Contains(string(got.Body), text) {
		t.Errorf("%s %s %v: %d %s, want %d with %q", r.Method, r.Path, r.Header, got.Status, client.Excerpt(got.Body), status, text)
	}
}

var (
	wholeSpace   = partition("uid", 1)[0]
	impersonated = http.Header{"Impersonate-User": {"anybody"}, "Impersonate-Group": {"system:masters"}}
	leases       = resource{"Lease", "coordination.k8s.io/v1", "/apis/coordination.k8s.io/v1", "leases"}
)

func TestSH02_SelectorsAreForwardedWhereEveryInstanceHonoursThem(t *testing.T) {
	t.Parallel()
	requireWeir(t)
	ns := createNamespace(t)
	var rv uint64
	for _, k := range []resource{configMaps, gauges, leases} {
		rv = populate(t, k, ns, 24)
	}
	halves := partition("uid", 2)
	exact := fmt.Sprintf("?resourceVersion=%d&resourceVersionMatch=Exact", rv) + halves[0].query()
	unserved := []client.Request{
		{Path: leases.collectionPath(ns) + exact},
		{Path: gauges.collectionPath(ns) + exact},
		{Path: "/api/v1/namespaces/" + ns + "/events" + exact},
		{Path: configMaps.collectionPath(ns) + exact, Header: http.Header{"Accept": {"application/yaml"}}},
		{Path: configMaps.collectionPath(ns) + exact, Header: impersonated},
	}
	gated, reference := weirBefore(t, plane.Gated), gatedClient(t)
	// The gated apiserver's caches must have reached the revision.
	for _, k := range []resource{configMaps, gauges, leases} {
		reference.Get(t, k.collectionPath(ns))
	}

	t.Run("lists", func(t *testing.T) {
		weir := clientAt(t, gated, cluster.AdminToken)
		for _, r := range unserved {
			got := weir.Must(t, r)
			assertPassthrough(t, r.Path, got.Header)
			if got.Status != http.StatusOK || got.Header.Get(shardHeader) != "" {
				t.Errorf("%s: %d with %s %q", r.Path, got.Status, shardHeader, got.Header.Get(shardHeader))
			}
			assertSameResponse(t, r.Path, got, reference.Must(t, r))
		}
		assertShardInfo(t, getMirrored(t, weir, configMaps.collectionPath(ns)+"?"+halves[0].query()), halves[0])
		assertRefusal(t, clientAt(t, gated, cluster.BobToken), unserved[0], http.StatusForbidden, "cannot list")
	})
	t.Run("watch", func(t *testing.T) {
		want := namesIn(objectsOf(t, reference.Get(t, leases.collectionPath(ns))), halves[1])
		stream := clientAt(t, gated, cluster.AdminToken).MustWatch(t, leases.collectionPath(ns)+"?watch=1"+halves[1].query())
		assertPassthrough(t, "watch", stream.Header)
		for _, event := range stream.Take(t, len(want), waitTimeout) {
			if !halves[1].contains(event.Meta()) {
				t.Errorf("%s is not in %s", event.Meta().Key(), halves[1])
			}
		}
	})
	t.Run("never forwarded", func(t *testing.T) {
		weir, path := clientAt(t, gated, cluster.AdminToken), leases.collectionPath(ns)
		byController := "?" + partition("controllerUID", 2)[0].query()
		assertRefusal(t, weir, client.Request{Path: path + byController}, http.StatusNotAcceptable, "controllerUID")
		assertRefusal(t, weir, client.Request{Method: http.MethodDelete, Path: path + byController}, http.StatusBadRequest, "controllerUID")
		assertRefusal(t, weir, client.Request{Path: path + "?shardSelector=%zz"}, http.StatusBadRequest, "cannot be decoded")
		assertRefusal(t, weir, client.Request{Path: "/shards/leases/0-of-2" + path}, http.StatusNotAcceptable, "--preload")
		if seen := auditedRequests(t, audit.Filter{AgentPrefix: weir.Agent}); len(seen) > 0 {
			t.Errorf("%s reached upstream", seen[0])
		}
	})
	t.Run("one instance without the feature", func(t *testing.T) {
		weir := clientAt(t, weirBefore(t, plane.Gated, plane.B), cluster.AdminToken)
		neverMirrored, ofMirror := unserved[:3], unserved[3:]
		for _, r := range neverMirrored {
			got := weir.Must(t, r)
			assertPassthrough(t, r.Path, got.Header)
			if got.Status != http.StatusOK {
				t.Errorf("%s: %d, want the apiserver's own list", r.Path, got.Status)
			}
		}
		for _, r := range ofMirror {
			assertRefusal(t, weir, r, http.StatusNotAcceptable, "ShardedListAndWatch")
		}
		deletion := client.Request{Method: http.MethodDelete, Path: leases.collectionPath(ns) + "?" + halves[0].query()}
		assertRefusal(t, weir, deletion, http.StatusBadRequest, "ShardedListAndWatch")
	})
	t.Run("mixed instances behind one address", func(t *testing.T) {
		balancer, err := cluster.NewRelay()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(balancer.Close)
		balancer.SetTarget(plane.Gated.Address())
		w, err := plane.StartBehind(t.Context(), fmt.Sprintf("behind-%d", nextID.Add(1)), []string{"configmaps"}, balancer)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(w.Kill)
		weir, list := clientAt(t, w.Endpoint(0), cluster.AdminToken), unserved[4]
		assertSameResponse(t, list.Path, weir.Must(t, list), reference.Must(t, list))
		// weir's own check keeps its connection to the gated apiserver, and the first watch opens another.
		balancer.SetTarget(plane.B.Address())
		watch := client.Request{Path: configMaps.collectionPath(ns) + "?watch=1&timeoutSeconds=1" + halves[0].query(), Header: impersonated}
		assertRefusal(t, weir, watch, http.StatusNotAcceptable, "ShardedListAndWatch")
	})
	t.Run("weir's own check is rejected", func(t *testing.T) {
		list := unserved[4]
		assertSameResponse(t, list.Path, rejectedWeirBefore(t, plane.Gated).Must(t, list), reference.Must(t, list))
		// The check of the caller's connection decides alone.
		assertRefusal(t, rejectedWeirBefore(t, plane.B), list, http.StatusNotAcceptable, "ShardedListAndWatch")
	})
	t.Run("deletecollection", func(t *testing.T) {
		certificate, err := plane.Certificate(cluster.ClientCertificate{Name: "deleter", Groups: []string{"system:masters"}})
		if err != nil {
			t.Fatal(err)
		}
		certified := client.NewWithCertificate(gated, certificate, "", uniqueUserAgent(t, "certified"))
		t.Cleanup(certified.Close)
		admin, bob := clientAt(t, gated, cluster.AdminToken), clientAt(t, gated, cluster.BobToken)
		for k, weir := range map[resource]*client.Client{configMaps: admin, gauges: admin, leases: certified} {
			path := k.collectionPath(ns)
			before := objectsOf(t, reference.Get(t, path))
			deletion := client.Request{Method: http.MethodDelete, Path: path + "?" + halves[0].query()}
			assertRefusal(t, bob, deletion, http.StatusForbidden, "bob")
			if got := weir.Must(t, deletion); got.Status != http.StatusOK {
				t.Errorf("%s: %d %s", path, got.Status, client.Excerpt(got.Body))
			}
			left, want := namesIn(objectsOf(t, reference.Get(t, path)), wholeSpace), namesIn(before, halves[1])
			if len(before) != 24 || !slices.Equal(left, want) {
				t.Errorf("%s: of %d objects, %v are left, want %v", path, len(before), left, want)
			}
		}
	})
}
