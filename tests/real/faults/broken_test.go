// Tests of an unreadable resource.

package faults

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// brokenCRD is a CRD that cannot be read as v2, because its conversion webhook is unreachable.
const brokenCRD = `{"apiVersion":"apiextensions.k8s.io/v1","kind":"CustomResourceDefinition","metadata":{"name":"wrecks.faults.weir.test"},
"spec":{"group":"faults.weir.test","scope":"Namespaced","names":{"plural":"wrecks","singular":"wreck","kind":"Wreck","listKind":"WreckList"},
"versions":[
{"name":"v1","served":true,"storage":true,"schema":{"openAPIV3Schema":{"type":"object","x-kubernetes-preserve-unknown-fields":true}}},
{"name":"v2","served":true,"storage":false,"schema":{"openAPIV3Schema":{"type":"object","x-kubernetes-preserve-unknown-fields":true}}}],
"conversion":{"strategy":"Webhook","webhook":{"conversionReviewVersions":["v1"],"clientConfig":{"url":"https://127.0.0.1:1/convert"}}}}}`

const (
	definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
	wrecks      = "/apis/faults.weir.test/v2/wrecks"
)

// TestRF05_BrokenCRDDoesNotBlockOtherResources requests an unreadable resource and restarts processes that know of it.
// Other resources must be served normally. The broken one must fail as it does at upstream until it is
// repaired.
func TestRF05_BrokenCRDDoesNotBlockOtherResources(t *testing.T) {
	awaitHealthy(t, fleet)
	upstream := plane.Upstream(cluster.AdminToken, "faults-direct/"+t.Name())
	defer upstream.Close()
	createBrokenCRD(t, upstream)
	if response := upstream.Must(t, client.Request{Path: wrecks}); response.Status < 400 {
		t.Fatalf("upstream can read the broken CRD: %d", response.Status)
	}
	watching := t.Context()
	for _, endpoint := range plane.Weir.Endpoints {
		assertBrokenAsUpstream(t, endpoint)
		c := client.New(endpoint, cluster.AdminToken, "faults-broken/"+t.Name())
		defer c.Close()
		// The watch triggers a mirror that cannot load. Its outcome is up to upstream.
		go func() {
			if stream, err := c.Watch(watching, wrecks+"?watch=1&resourceVersion=0"); err == nil {
				stream.Close()
			}
		}()
	}
	for _, member := range []*cluster.Member{fleet.Node(0, 0), fleet.Proxies[0]} {
		if err := member.Restart(); err != nil {
			t.Fatal(err)
		}
	}
	awaitHealthy(t, fleet)
	for _, endpoint := range plane.Weir.Endpoints {
		c := client.New(endpoint, cluster.AdminToken, "faults-broken/"+t.Name())
		defer c.Close()
		for _, k := range resources {
			header := c.Get(t, k.collectionPath("")+"?resourceVersion=0").Header
			if by := header.Get(client.AnsweredByHeader); !client.FromMirror(header) {
				t.Errorf("%s: with a broken CRD, %s is served by %q", endpoint.Name, k.plural, by)
			}
		}
		assertBrokenAsUpstream(t, endpoint)
	}
	repair := []byte(`{"spec":{"conversion":{"strategy":"None","webhook":null}}}`)
	if _, err := upstream.Write(t.Context(), http.MethodPatch, definitions+"/wrecks.faults.weir.test", repair); err != nil {
		t.Fatal(err)
	}
	for _, endpoint := range plane.Weir.Endpoints {
		c := client.New(endpoint, cluster.AdminToken, "faults-broken/"+t.Name())
		defer c.Close()
		wait.Eventually(t, endpoint.Name+" serves the repaired CRD", waitTimeout, func() error {
			response, err := c.Send(t.Context(), client.Request{Path: wrecks})
			if err == nil && response.Status != http.StatusOK {
				err = fmt.Errorf("%d %s", response.Status, client.Excerpt(response.Body))
			}
			return err
		})
	}
}

// createBrokenCRD creates the CRD and one v1 object, which is stored without conversion.
func createBrokenCRD(t *testing.T, upstream *client.Client) {
	t.Helper()
	if _, err := upstream.Write(t.Context(), http.MethodPost, definitions, []byte(brokenCRD)); err != nil {
		t.Fatal(err)
	}
	object := []byte(`{"apiVersion":"faults.weir.test/v1","kind":"Wreck","metadata":{"name":"one"}}`)
	wait.Eventually(t, "an object of the broken CRD", waitTimeout, func() error {
		_, err := upstream.Write(t.Context(), http.MethodPost, "/apis/faults.weir.test/v1/namespaces/default/wrecks", object)
		return err
	})
}

// assertBrokenAsUpstream asserts that weir returns the same status as one of the apiservers. They can differ:
// one may have a watch cache but fail to read from etcd, while the other cannot fill its cache.
func assertBrokenAsUpstream(t *testing.T, endpoint client.Endpoint) {
	t.Helper()
	c := client.New(endpoint, cluster.AdminToken, "faults-broken/"+t.Name())
	defer c.Close()
	got := c.Must(t, client.Request{Path: wrecks})
	if by := got.Header.Get(client.AnsweredByHeader); !strings.HasPrefix(by, "passed; ") {
		t.Errorf("%s: the broken CRD is served by %q", endpoint.Name, by)
	}
	var given []int
	for _, instance := range plane.Instances {
		upstream := client.New(instance.Direct(), cluster.AdminToken, "faults-direct/"+t.Name())
		defer upstream.Close()
		given = append(given, upstream.Must(t, client.Request{Path: wrecks}).Status)
	}
	if !slices.Contains(given, got.Status) {
		t.Errorf("%s: the broken CRD returns %d, the apiservers return %v: %s", endpoint.Name, got.Status, given, client.Excerpt(got.Body))
	}
}
