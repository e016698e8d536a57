// The workload's objects and writers.

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// resource is a namespaced kind that is written and watched.
type resource struct {
	plural string
	root   string // API path prefix
	object string // format string: name, tier, node, count
}

var (
	pods = resource{"pods", "/api/v1", `{"apiVersion":"v1","kind":"Pod","metadata":{"name":%q,"labels":{"tier":%q,"node":%[3]q},` +
		`"annotations":{"count":"%[4]d"}},"spec":{"nodeName":%[3]q,"containers":[{"name":"c","image":"none"}]}}`}
	gauges = resource{"gauges", "/apis/metering.weir.test/v1", `{"apiVersion":"metering.weir.test/v1","kind":"Gauge",` +
		`"metadata":{"name":%q,"labels":{"tier":%q,"node":%q},"annotations":{"count":"%d"}}}`}
	resources = []resource{pods, gauges}
)

// collectionPath returns the collection path for a namespace, or for all namespaces if it is empty.
func (k resource) collectionPath(namespace string) string {
	return client.CollectionPath(k.root, namespace, k.plural)
}

// dataset holds one load's namespaces and its acknowledged writes.
type dataset struct {
	namespaces []string
	names      int // per writer

	mu    sync.Mutex
	acks  map[uint64]time.Time // acknowledgement time by revision
	last  map[string]uint64    // by plural, the newest acknowledged revision
	count int
}

const (
	writers     = 4
	nodeNames   = 3
	namesInEach = 6
)

func newDataset(t testing.TB, upstream *client.Client) *dataset {
	t.Helper()
	w := &dataset{names: namesInEach, acks: map[uint64]time.Time{}, last: map[string]uint64{}}
	for range 3 {
		name := fmt.Sprintf("w%d-%d", time.Now().Unix(), nextID.Add(1))
		body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"Namespace","metadata":{"name":%q}}`, name)
		if _, err := upstream.Write(t.Context(), http.MethodPost, "/api/v1/namespaces", body); err != nil {
			t.Fatal(err)
		}
		w.namespaces = append(w.namespaces, name)
	}
	return w
}

// acknowledged is the newest revision of a kind that upstream has acknowledged.
func (w *dataset) acknowledged(k resource) uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.last[k.plural]
}

// ackedAt is when a revision had been acknowledged.
func (w *dataset) ackedAt(rv uint64) (time.Time, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	at, known := w.acks[rv]
	return at, known
}

func (w *dataset) acknowledge(k resource, response client.Response) error {
	object, err := client.ParseObject(response.Body)
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.acks[object.RV()] = time.Now()
	w.last[k.plural] = max(w.last[k.plural], object.RV())
	w.count++
	return nil
}

// name returns the name of a writer's object, and its fixed namespace and node.
func (w *dataset) name(writer, number int) (name, ns, node string) {
	return fmt.Sprintf("o-%d-%d", writer, number), w.namespaces[(writer+number)%len(w.namespaces)], fmt.Sprintf("n%d", number%nodeNames)
}

// objectWriter is one writer. No other writer touches its objects, so it knows which of them exist.
type objectWriter struct {
	*dataset
	number    int
	upstream  *client.Client
	random    *rand.Rand
	exists    map[string]bool
	iteration int
}

func (w *dataset) writer(number int, seed uint64) *objectWriter {
	return &objectWriter{
		dataset: w, number: number,
		upstream: plane.Upstream(cluster.AdminToken, fmt.Sprintf("faults-writer/%d", number)),
		random:   rand.New(rand.NewPCG(seed, uint64(number))),
		exists:   map[string]bool{},
	}
}

// write picks a random object and creates it if it is missing. Otherwise it updates (80%) or deletes it.
func (w *objectWriter) write(ctx context.Context) error {
	k := resources[w.random.IntN(len(resources))]
	number := w.random.IntN(w.names)
	const remove = 5
	return w.change(ctx, k, number, w.random.IntN(remove) == 0)
}

func (w *objectWriter) change(ctx context.Context, k resource, number int, remove bool) error {
	name, ns, node := w.name(w.number, number)
	path := k.collectionPath(ns) + "/" + name
	w.iteration++
	tier := string(rune('a' + w.random.IntN(2)))
	if w.exists[path] && remove {
		w.exists[path] = false
		// No kubelet runs, so a graceful pod deletion would never finish.
		_, err := w.upstream.Write(ctx, http.MethodDelete, path+"?gracePeriodSeconds=0", nil)
		return err
	}
	method, body := http.MethodPatch, fmt.Appendf(nil, `{"metadata":{"labels":{"tier":%q},"annotations":{"count":"%d"}}}`, tier, w.iteration)
	if !w.exists[path] {
		method, path, body = http.MethodPost, k.collectionPath(ns), fmt.Appendf(nil, k.object, name, tier, node, w.iteration)
		w.exists[path+"/"+name] = true
	}
	response, err := w.upstream.Write(ctx, method, path, body)
	if err != nil {
		return err
	}
	return w.acknowledge(k, response)
}

// writeAll writes every object of the writer once more, so that every watcher has something to wait for.
func (w *objectWriter) writeAll(ctx context.Context) error {
	for _, k := range resources {
		for number := range w.names {
			if err := w.change(ctx, k, number, false); err != nil {
				return err
			}
		}
	}
	return nil
}
