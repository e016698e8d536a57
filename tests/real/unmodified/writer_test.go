// The scenario's write workload.

package unmodified

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// resource is a namespaced resource and the clients' selector for it.
type resource struct {
	plural, root string
	apiVersion   string
	name         string
	side         string // required value of the label "side"; "" selects all objects
}

var (
	configMaps = resource{"configmaps", "/api/v1", "v1", "ConfigMap", "left"}
	gauges     = resource{"gauges", "/apis/metering.weir.test/v1", "metering.weir.test/v1", "Gauge", ""}
	resources  = []resource{configMaps, gauges}
)

// path returns the collection path with the clients' selector.
func (k resource) path(ns string) string {
	path := client.CollectionPath(k.root, ns, k.plural)
	if k.side != "" {
		path += "?labelSelector=side%3D" + k.side
	}
	return path
}

func (k resource) matches(side string) bool { return side != "" && (k.side == "" || k.side == side) }

// state holds object revisions by plural resource name and namespace/name.
type state map[string]map[string]uint64

// change is one write that upstream acknowledged.
type change struct {
	key string
	// rv is 0 for a deletion, whose response has no revision.
	rv uint64
	// before and after are set if the object matches the clients' selector before and after the write.
	before, after bool
}

// objectState is an object's state after its last write.
type objectState struct {
	side string // "" if the object does not exist
	rv   uint64
}

// writer writes sequentially and directly to upstream, and logs every change.
type writer struct {
	ns       string
	random   *rand.Rand
	upstream *client.Client
	count    int

	mu      sync.Mutex
	objects map[string]map[string]objectState // by plural and key
	log     map[string][]change               // by plural
}

// maxObjects is the maximum number of objects per resource.
const maxObjects = 24

func newWriter(ns string, seed uint64) *writer {
	w := &writer{ns: ns, random: rand.New(rand.NewPCG(seed, 0)), objects: map[string]map[string]objectState{}, log: map[string][]change{}}
	for _, k := range resources {
		w.objects[k.plural] = map[string]objectState{}
	}
	w.connect()
	return w
}

// connect creates the upstream client. Call it again after upstream restarts, which changes its address.
func (w *writer) connect() { w.upstream = plane.Upstream(cluster.AdminToken, "clients-writer") }

// populate creates all objects.
func (w *writer) populate(ctx context.Context) error {
	for _, k := range resources {
		for number := range maxObjects {
			if err := w.change(ctx, k, number); err != nil {
				return err
			}
		}
	}
	return nil
}

// writeUntil writes at a low, fixed rate until over is closed and the minimum number of writes is done.
func (w *writer) writeUntil(ctx context.Context, done <-chan struct{}, minimum int) error {
	const between = 20 * time.Millisecond
	tick := time.NewTicker(between)
	defer tick.Stop()
	for written := 0; ; written++ {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
		select {
		case <-done:
			if written >= minimum {
				return nil
			}
		default:
		}
		if err := w.change(ctx, resources[w.random.IntN(len(resources))], w.random.IntN(maxObjects)); err != nil {
			return err
		}
	}
}

// change creates a missing object. It deletes an existing one 20% of the time, and otherwise updates it with
// a random "side" label.
func (w *writer) change(ctx context.Context, k resource, number int) error {
	collection := client.CollectionPath(k.root, w.ns, k.plural)
	name := fmt.Sprintf("o-%d", number)
	key := w.ns + "/" + name
	before := w.objects[k.plural][key]
	after := objectState{side: []string{"left", "right"}[w.random.IntN(2)]}
	w.count++
	meta := fmt.Sprintf(`"labels":{"side":%q},"annotations":{"count":"%d"}`, after.side, w.count)
	const remove = 5
	var response client.Response
	var err error
	switch {
	case before.side == "":
		body := fmt.Appendf(nil, `{"apiVersion":%q,"kind":%q,"metadata":{"name":%q,%s}}`, k.apiVersion, k.name, name, meta)
		response, err = w.upstream.Write(ctx, http.MethodPost, collection, body)
	case w.random.IntN(remove) == 0:
		after.side = ""
		response, err = w.upstream.Write(ctx, http.MethodDelete, collection+"/"+name, nil)
	default:
		response, err = w.upstream.Write(ctx, http.MethodPatch, collection+"/"+name, fmt.Appendf(nil, `{"metadata":{%s}}`, meta))
	}
	if err != nil {
		return err
	}
	if after.side != "" {
		object, err := client.ParseObject(response.Body)
		if err != nil {
			return err
		}
		after.rv = object.RV()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.objects[k.plural][key] = after
	w.log[k.plural] = append(w.log[k.plural], change{key, after.rv, k.matches(before.side), k.matches(after.side)})
	return nil
}

// state returns the state that the clients must currently have.
func (w *writer) state() state {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := state{}
	for _, k := range resources {
		now[k.plural] = map[string]uint64{}
		for key, object := range w.objects[k.plural] {
			if k.matches(object.side) {
				now[k.plural][key] = object.rv
			}
		}
	}
	return now
}

// newest returns the latest acknowledged revision of a resource.
func (w *writer) newest(k resource) uint64 {
	newest := uint64(0)
	for _, c := range w.logged()[k.plural] {
		newest = max(newest, c.rv)
	}
	return newest
}

// logged returns all changes so far. Existing entries are never modified.
func (w *writer) logged() map[string][]change {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.log)
}
