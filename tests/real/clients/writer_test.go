// The scenario's write workload.

package clients

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// kind is a namespaced resource and the clients' selector for it.
type kind struct {
	plural, root string
	apiVersion   string
	name         string
	side         string // required value of the label "side"; "" selects all objects
}

var (
	configMaps = kind{"configmaps", "/api/v1", "v1", "ConfigMap", "left"}
	gauges     = kind{"gauges", "/apis/metering.weir.test/v1", "metering.weir.test/v1", "Gauge", ""}
	kinds      = []kind{configMaps, gauges}
)

// path returns the collection path with the clients' selector.
func (k kind) path(space string) string {
	path := client.CollectionPath(k.root, space, k.plural)
	if k.side != "" {
		path += "?labelSelector=side%3D" + k.side
	}
	return path
}

func (k kind) takes(side string) bool { return side != "" && (k.side == "" || k.side == side) }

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

// written is an object's state after its last write.
type written struct {
	side string // "" if the object does not exist
	rv   uint64
}

// writer writes sequentially and directly to upstream, and logs every change.
type writer struct {
	space    string
	random   *rand.Rand
	upstream *client.Client
	count    int

	mu      sync.Mutex
	objects map[string]map[string]written // by plural and key
	log     map[string][]change           // by plural
}

// names is the maximum number of objects per resource.
const names = 24

func newWriter(space string, seed uint64) *writer {
	w := &writer{space: space, random: rand.New(rand.NewPCG(seed, 0)), objects: map[string]map[string]written{}, log: map[string][]change{}}
	for _, k := range kinds {
		w.objects[k.plural] = map[string]written{}
	}
	w.connect()
	return w
}

// connect creates the upstream client. Call it again after upstream restarts, which changes its address.
func (w *writer) connect() { w.upstream = plane.Upstream(cluster.AdminToken, "clients-writer") }

// populate creates all objects.
func (w *writer) populate(ctx context.Context) error {
	for _, k := range kinds {
		for number := range names {
			if err := w.change(ctx, k, number); err != nil {
				return err
			}
		}
	}
	return nil
}

// until writes at a low, fixed rate until over is closed and the minimum number of writes is done.
func (w *writer) until(ctx context.Context, over <-chan struct{}, least int) error {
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
		case <-over:
			if written >= least {
				return nil
			}
		default:
		}
		if err := w.change(ctx, kinds[w.random.IntN(len(kinds))], w.random.IntN(names)); err != nil {
			return err
		}
	}
}

// change creates a missing object. It deletes an existing one 20% of the time, and otherwise updates it with
// a random "side" label.
func (w *writer) change(ctx context.Context, k kind, number int) error {
	collection := client.CollectionPath(k.root, w.space, k.plural)
	name := fmt.Sprintf("o-%d", number)
	key := w.space + "/" + name
	before := w.objects[k.plural][key]
	after := written{side: []string{"left", "right"}[w.random.IntN(2)]}
	w.count++
	meta := fmt.Sprintf(`"labels":{"side":%q},"annotations":{"count":"%d"}`, after.side, w.count)
	const remove = 5
	var answer client.Response
	var err error
	switch {
	case before.side == "":
		body := fmt.Appendf(nil, `{"apiVersion":%q,"kind":%q,"metadata":{"name":%q,%s}}`, k.apiVersion, k.name, name, meta)
		answer, err = w.upstream.Write(ctx, http.MethodPost, collection, body)
	case w.random.IntN(remove) == 0:
		after.side = ""
		answer, err = w.upstream.Write(ctx, http.MethodDelete, collection+"/"+name, nil)
	default:
		answer, err = w.upstream.Write(ctx, http.MethodPatch, collection+"/"+name, fmt.Appendf(nil, `{"metadata":{%s}}`, meta))
	}
	if err != nil {
		return err
	}
	if after.side != "" {
		object, err := client.ParseObject(answer.Body)
		if err != nil {
			return err
		}
		after.rv = object.RV()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.objects[k.plural][key] = after
	w.log[k.plural] = append(w.log[k.plural], change{key, after.rv, k.takes(before.side), k.takes(after.side)})
	return nil
}

// state returns the state that the clients must currently have.
func (w *writer) state() state {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := state{}
	for _, k := range kinds {
		now[k.plural] = map[string]uint64{}
		for key, object := range w.objects[k.plural] {
			if k.takes(object.side) {
				now[k.plural][key] = object.rv
			}
		}
	}
	return now
}

// newest returns the latest acknowledged revision of a resource.
func (w *writer) newest(k kind) uint64 {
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
