// Helpers that create test objects.

package suite

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// resource is a namespaced resource that tests write. Built-in and custom resources behave differently.
type resource struct {
	name       string
	apiVersion string
	root       string // API path prefix
	plural     string
}

var (
	configMaps    = resource{"ConfigMap", "v1", "/api/v1", "configmaps"}
	gauges        = resource{"Gauge", "metering.weir.test/v1", "/apis/metering.weir.test/v1", "gauges"}
	testResources = []resource{configMaps, gauges}
)

// collectionPath returns the collection path for a namespace, or for all namespaces if it is empty.
func (k resource) collectionPath(namespace string) string {
	return client.CollectionPath(k.root, namespace, k.plural)
}

// object returns a manifest. labels is a comma-separated list of JSON members.
func (k resource) object(name, labels string) []byte {
	return fmt.Appendf(nil, `{"apiVersion":%q,"kind":%q,"metadata":{"name":%q,"labels":{%s}}}`, k.apiVersion, k.name, name, labels)
}

// createNamespace creates a namespace for one test. It is never deleted, because no namespace controller runs.
func createNamespace(t testing.TB) string {
	t.Helper()
	name := fmt.Sprintf("t%d-%s", nextID.Add(1), strings.ToLower(strings.NewReplacer("/", "-", "_", "-", "#", "-").Replace(t.Name())))
	name = strings.Trim(name[:min(len(name), 50)], "-")
	body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"Namespace","metadata":{"name":%q}}`, name)
	write(t, upstreamClient(t, cluster.AdminToken), http.MethodPost, "/api/v1/namespaces", body)
	return name
}

// write sends a write request and returns the resourceVersion in the response.
func write(t testing.TB, c *client.Client, method, path string, body []byte) uint64 {
	t.Helper()
	response, err := c.Write(t.Context(), method, path, body)
	if err != nil {
		t.Fatal(err)
	}
	object, err := client.ParseObject(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return object.RV()
}

// awaitMirror waits until the collection's mirror reaches rv, and returns its list.
func awaitMirror(t testing.TB, c *client.Client, path string, rv uint64) client.List {
	t.Helper()
	var list client.List
	separator := "?"
	if strings.Contains(path, "?") {
		separator = "&"
	}
	wait.Eventually(t, fmt.Sprintf("%s at %d", path, rv), waitTimeout, func() error {
		var err error
		list, err = client.ParseList(getMirrored(t, c, path+separator+"resourceVersion=0").Body)
		if err == nil && list.RV() < rv {
			err = fmt.Errorf("at revision %d", list.RV())
		}
		return err
	})
	return list
}

// createFirstObject creates a first object in the namespace and returns its revision once the mirror has it. The
// mirror must serve a watch from that revision, but not from a list's revision, which may be ahead of every
// object.
func createFirstObject(t testing.TB, k resource, ns string) uint64 {
	t.Helper()
	rv := write(t, upstreamClient(t, cluster.AdminToken), http.MethodPost, k.collectionPath(ns), k.object("beginning", ""))
	awaitMirror(t, mirrorClient(t, cluster.AdminToken), k.collectionPath(ns), rv)
	return rv
}

func parseList(t testing.TB, body []byte) client.List {
	t.Helper()
	list, err := client.ParseList(body)
	if err != nil {
		t.Fatal(err)
	}
	return list
}
