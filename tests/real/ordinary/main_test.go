// Package ordinary compares what ordinary clients get from the apiserver and from weir with its default settings.
package ordinary

import (
	"context"
	"net/http"
	"os"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

const (
	waitTimeout = time.Minute
	streaming   = "watch=1&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan"
)

// shared has two apiservers, and no weir.
var shared *cluster.Cluster

func TestMain(m *testing.M) {
	os.Exit(cluster.Run(m, func(ctx context.Context) (_ *cluster.Cluster, err error) {
		shared, err = cluster.Start(ctx, cluster.Options{NoWeir: true, Unseeded: true, Arguments: []string{cluster.AccessLogFlag}})
		return shared, err
	}))
}

// inBothTopologies runs a test with a new weir of each topology. The name is that of the topology.
func inBothTopologies(t *testing.T, mirrors []string, test func(t *testing.T, name string, weir *cluster.Weir)) {
	prefix := t.Name()
	for name, topology := range map[string]cluster.Topology{"single": {}, "sharded": {Shards: 2, Replicas: 1, Proxies: 1}} {
		t.Run(name, func(t *testing.T) {
			weir, err := shared.StartTopology(t.Context(), prefix+"-"+name, topology, mirrors)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(weir.Kill)
			test(t, name, weir)
		})
	}
}

// admin repeats only slow reviews, because the tests assert what happens without a shard or a proof.
func admin(t *testing.T, endpoint client.Endpoint) *client.Client {
	c := client.New(endpoint, cluster.AdminToken, "ordinary").WithRepeats(client.SlowReview)
	t.Cleanup(c.Close)
	return c
}

func create(t *testing.T, c *client.Client, path, body string) client.Object {
	t.Helper()
	response, err := c.Write(t.Context(), http.MethodPost, path, []byte(body))
	if err != nil {
		t.Fatal(err)
	}
	object, err := client.ParseObject(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return object
}

func named(name string) string { return `{"metadata":{"name":"` + name + `"}}` }

// newConfigMaps creates a namespace, and returns the path of its config maps.
func newConfigMaps(t *testing.T, c *client.Client, namespace string) string {
	create(t, c, "/api/v1/namespaces", named(namespace))
	return "/api/v1/namespaces/" + namespace + "/configmaps"
}

// initialEvents reads a streaming list up to its bookmark, and returns the objects.
func initialEvents(t *testing.T, stream *client.Stream) (objects []string) {
	t.Helper()
	for {
		event := stream.Must(t, waitTimeout)
		if event.Meta().EndsInitialEvents() {
			return objects
		}
		objects = append(objects, string(event.Object))
	}
}

// awaitObject reads a watch up to an event about the named object.
func awaitObject(t *testing.T, stream *client.Stream, name string) {
	t.Helper()
	for {
		event := stream.Must(t, waitTimeout)
		if event.Type == "ERROR" {
			t.Fatalf("%s before %s", event.Object, name)
		}
		if event.Meta().Metadata.Name == name {
			return
		}
	}
}
