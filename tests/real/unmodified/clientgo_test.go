// client-go reflectors and informers.

package unmodified

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"weir.dev/tests/real/internal/client"
)

// TestRF03_ClientGo runs reflectors with a typed (protobuf) client and a dynamic client.
func TestRF03_ClientGo(t *testing.T) { verifyClient(t, "client-go") }

// TestRF03_ClientGoMetadata runs metadata-only reflectors.
func TestRF03_ClientGoMetadata(t *testing.T) { verifyClient(t, "client-go-metadata") }

// TestPG03_ClientGoPages runs reflectors that use paginated lists instead of streaming lists. Once their
// revision is compacted, they first request a page at that revision and then fall back to a consistent list.
func TestPG03_ClientGoPages(t *testing.T) { verifyClient(t, "client-go-pages") }

// TestRF03_ClientGoInformers runs shared informers and records their handler calls.
func TestRF03_ClientGoInformers(t *testing.T) { verifyClient(t, "client-go-informers") }

// reflectorClient is a client made of reflectors or informers.
type reflectorClient struct {
	expiryRecorder
	stores map[resource]func() (map[string]uint64, error)
	cancel context.CancelFunc
	done   sync.WaitGroup
	// conversions counts the errors that lossAsEOF has replaced.
	conversions atomic.Int64
}

// startFunc starts watching a resource and recording its events.
type startFunc func(r *reflectorClient, ctx context.Context, k resource, from source)

func runClientGo(newSource sourceFactory, begin startFunc) func(*scenario, *testClient) (runningClient, error) {
	return func(s *scenario, c *testClient) (runningClient, error) {
		ctx, cancel := context.WithCancel(context.Background())
		r := &reflectorClient{expiryRecorder: newExpiryRecorder(&c.events), stores: map[resource]func() (map[string]uint64, error){}, cancel: cancel}
		endpoint := s.endpoint()
		config := &rest.Config{
			Host:            endpoint.URL,
			BearerToken:     c.name,
			TLSClientConfig: rest.TLSClientConfig{CAData: endpoint.CA},
			WrapTransport:   func(next http.RoundTripper) http.RoundTripper { return lossAsEOF{r.tap.Wrap(next), &r.conversions} },
			QPS:             -1,
		}
		for _, k := range resources {
			from, err := newSource(config, s.ns, k)
			if err != nil {
				cancel()
				return nil, err
			}
			begin(r, ctx, k, from)
		}
		return r, nil
	}
}

func (r *reflectorClient) cached() (state, error) {
	r.recordExpired()
	all := state{}
	for k, cached := range r.stores {
		var err error
		if all[k.plural], err = cached(); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// checkTransport bounds the replaced errors. It prints all requests if there was one, or if the test has failed.
func (r *reflectorClient) checkTransport(t *testing.T) {
	t.Helper()
	conversions := r.conversions.Load()
	if conversions > maxConversions {
		t.Errorf("%d errors were replaced by an EOF, want at most %d", conversions, maxConversions)
	}
	if conversions > 0 || t.Failed() {
		for _, exchange := range r.tap.Exchanges() {
			t.Log(exchange)
		}
	}
}

func (r *reflectorClient) stop() {
	r.cancel()
	r.done.Wait()
}

// startReflector runs a reflector that writes to a recordingStore. A pageSize of 0 selects streaming lists.
func startReflector(pageSize int64) startFunc {
	return func(r *reflectorClient, ctx context.Context, k resource, from source) {
		store := &recordingStore{kind: k, events: r.events, objects: map[string]uint64{}}
		r.stores[k] = store.cached
		reflector := cache.NewReflectorWithOptions(from.listerWatcher(pageSize == 0), from.example, store, cache.ReflectorOptions{})
		reflector.WatchListPageSize = pageSize
		r.done.Go(func() { reflector.RunWithContext(ctx) })
	}
}

// startInformer runs an informer and records its events.
func startInformer(r *reflectorClient, ctx context.Context, k resource, from source) {
	informer := cache.NewSharedIndexInformer(from.listerWatcher(true), from.example, 0, cache.Indexers{})
	report := func(typ typ, object any) {
		if last, isGuess := object.(cache.DeletedFinalStateUnknown); isGuess {
			typ, object = dropped, last.Obj
		}
		r.events.add(k.toEvent(typ, object))
	}
	_, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(object any) { report(applied, object) },
		UpdateFunc: func(_, object any) { report(applied, object) },
		DeleteFunc: func(object any) { report(deleted, object) },
	})
	r.stores[k] = func() (map[string]uint64, error) {
		cached := map[string]uint64{}
		for _, object := range informer.GetStore().List() {
			seen := k.toEvent(listed, object)
			cached[seen.Key] = seen.RV
		}
		return cached, err
	}
	r.done.Go(func() { informer.RunWithContext(ctx) })
}

// toEvent converts a client-go object to a recorded event.
func (k resource) toEvent(typ typ, object any) clientEvent {
	newSource, err := meta.Accessor(object)
	if err != nil {
		return clientEvent{Kind: k.plural, Type: failed, Reason: err.Error()}
	}
	return clientEvent{Kind: k.plural, Type: typ, Key: newSource.GetNamespace() + "/" + newSource.GetName(), RV: client.RV(newSource.GetResourceVersion())}
}

// recordingStore is a reflector store that records every operation.
type recordingStore struct {
	kind   resource
	events *eventLog

	mu      sync.Mutex
	objects map[string]uint64
}

func (n *recordingStore) Add(object any) error    { return n.record(applied, object) }
func (n *recordingStore) Update(object any) error { return n.record(applied, object) }
func (n *recordingStore) Delete(object any) error { return n.record(deleted, object) }
func (n *recordingStore) Resync() error           { return nil }

func (n *recordingStore) Replace(all []any, _ string) error {
	n.events.add(clientEvent{Kind: n.kind.plural, Type: listing})
	n.mu.Lock()
	clear(n.objects)
	n.mu.Unlock()
	for _, object := range all {
		if err := n.record(listed, object); err != nil {
			return err
		}
	}
	n.events.add(clientEvent{Kind: n.kind.plural, Type: synced})
	return nil
}

func (n *recordingStore) record(typ typ, object any) error {
	seen := n.kind.toEvent(typ, object)
	n.events.add(seen)
	n.mu.Lock()
	defer n.mu.Unlock()
	if typ == deleted {
		delete(n.objects, seen.Key)
	} else {
		n.objects[seen.Key] = seen.RV
	}
	return nil
}

func (n *recordingStore) cached() (map[string]uint64, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	cached := map[string]uint64{}
	for key, rv := range n.objects {
		cached[key] = rv
	}
	return cached, nil
}
