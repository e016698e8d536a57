// Helpers that create test objects.

package suite

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/wait"
)

// kind is a namespaced resource that tests write. Built-in and custom resources behave differently.
type kind struct {
	name       string
	apiVersion string
	root       string // API path prefix
	plural     string
}

var (
	configMaps = kind{"ConfigMap", "v1", "/api/v1", "configmaps"}
	gauges     = kind{"Gauge", "metering.weir.test/v1", "/apis/metering.weir.test/v1", "gauges"}
	bothKinds  = []kind{configMaps, gauges}
)

// in returns the collection path for a namespace, or for all namespaces if it is empty.
func (k kind) in(namespace string) string {
	return client.CollectionPath(k.root, namespace, k.plural)
}

// object returns a manifest. labels is a comma-separated list of JSON members.
func (k kind) object(name, labels string) []byte {
	return fmt.Appendf(nil, `{"apiVersion":%q,"kind":%q,"metadata":{"name":%q,"labels":{%s}}}`, k.apiVersion, k.name, name, labels)
}

// namespace creates a namespace for one test. It is never deleted, because no namespace controller runs.
func namespace(t testing.TB) string {
	t.Helper()
	name := fmt.Sprintf("t%d-%s", serial.Add(1), strings.ToLower(strings.NewReplacer("/", "-", "_", "-", "#", "-").Replace(t.Name())))
	name = strings.Trim(name[:min(len(name), 50)], "-")
	body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"Namespace","metadata":{"name":%q}}`, name)
	write(t, direct(t, cluster.AdminToken), http.MethodPost, "/api/v1/namespaces", body)
	return name
}

// write sends a write request and returns the resourceVersion in the response.
func write(t testing.TB, c *client.Client, method, path string, body []byte) uint64 {
	t.Helper()
	answer, err := c.Write(t.Context(), method, path, body)
	if err != nil {
		t.Fatal(err)
	}
	object, err := client.ParseObject(answer.Body)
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
	wait.Eventually(t, fmt.Sprintf("%s at %d", path, rv), 10*time.Second, func() error {
		var err error
		list, err = client.ParseList(getMirrored(t, c, path+separator+"resourceVersion=0").Body)
		if err == nil && list.RV() < rv {
			err = fmt.Errorf("it is at %d", list.RV())
		}
		return err
	})
	return list
}

// beginning creates a first object in the namespace and returns its revision once the mirror has it. The
// mirror must serve a watch from that revision, but not from a list's revision, which may be ahead of every
// object.
func beginning(t testing.TB, k kind, space string) uint64 {
	t.Helper()
	rv := write(t, direct(t, cluster.AdminToken), http.MethodPost, k.in(space), k.object("beginning", ""))
	awaitMirror(t, mirrored(t, cluster.AdminToken), k.in(space), rv)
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
