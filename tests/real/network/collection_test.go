// The objects, and the writes that go straight to the apiserver.

package network

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/record"
)

const (
	busyResource  = "configmaps"
	quietResource = "serviceaccounts"
	namespace     = "network"

	// objects leaves one of four shards empty in one of 250,000 runs.
	objects = 48
	// payloadBytes is the size of a usual pod.
	payloadBytes = 7_000
	// busyRate is in writes a second.
	busyRate = 10
	// polledSelector matches a sixth of the objects.
	polledSelector = "labelSelector=group%3D0"
)

func pathOf(resource string) string { return client.CollectionPath("/api/v1", namespace, resource) }

func isPolled(object client.Object) bool { return object.Metadata.Labels["group"] == "0" }

// newVersion returns an object with a new random payload.
func newVersion(number int) []byte {
	payload := make([]byte, base64.StdEncoding.DecodedLen(payloadBytes))
	rand.Read(payload)
	const format = `{"metadata":{"name":"object-%d","labels":{"group":"%d"},"annotations":{"payload":%q}}}`
	return fmt.Appendf(nil, format, number, number%6, base64.StdEncoding.EncodeToString(payload))
}

func createObjects(ctx context.Context) error {
	admin := plane.Upstream(cluster.AdminToken, "weir-suite/start")
	defer admin.Close()
	if _, err := admin.Write(ctx, http.MethodPost, "/api/v1/namespaces", []byte(`{"metadata":{"name":"`+namespace+`"}}`)); err != nil {
		return err
	}
	for _, resource := range []string{busyResource, quietResource} {
		for number := range objects {
			if _, err := admin.Write(ctx, http.MethodPost, pathOf(resource), newVersion(number)); err != nil {
				return err
			}
		}
	}
	return nil
}

// collection is a resource with the writes of one test.
type collection struct {
	resource string
	history  *record.History
	upstream *client.Client

	mu     sync.Mutex
	writes []write
}

type write struct {
	rv           uint64
	acknowledged time.Time
}

func newCollection(t *testing.T, resource string) *collection {
	upstream := plane.Upstream(cluster.AdminToken, "weir-suite/writer")
	t.Cleanup(upstream.Close)
	c := &collection{resource: resource, upstream: upstream, history: record.Start(t, upstream, pathOf(resource)).History}
	must(t, c.write(t.Context()))
	return c
}

// write changes the next object. Calls must not overlap.
func (c *collection) write(ctx context.Context) error {
	number := len(c.written()) % objects
	response, err := c.upstream.Write(ctx, http.MethodPatch, fmt.Sprint(pathOf(c.resource), "/object-", number), newVersion(number))
	if err != nil {
		return err
	}
	object, err := client.ParseObject(response.Body)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writes = append(c.writes, write{object.RV(), time.Now()})
	return err
}

func (c *collection) written() []write {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.writes)
}

// latest returns the revision of the last acknowledged write.
func (c *collection) latest() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.writes[len(c.writes)-1].rv
}
