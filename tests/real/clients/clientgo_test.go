// client-go reflectors and informers.

package clients

import (
	"context"
	"sync"
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"weir.dev/tests/real/client"
)

// TestRF03_ClientGo runs reflectors with a typed (protobuf) client and a dynamic client.
func TestRF03_ClientGo(t *testing.T) { judge(t, "client-go") }

// TestRF03_ClientGoMetadata runs metadata-only reflectors.
func TestRF03_ClientGoMetadata(t *testing.T) { judge(t, "client-go-metadata") }

// TestPG03_ClientGoPages runs reflectors that use paginated lists instead of streaming lists. Once their
// revision is compacted, they first request a page at that revision and then fall back to a consistent list.
func TestPG03_ClientGoPages(t *testing.T) { judge(t, "client-go-pages") }

// TestRF03_ClientGoInformers runs shared informers and records their handler calls.
func TestRF03_ClientGoInformers(t *testing.T) { judge(t, "client-go-informers") }

// reflecting is a client made of reflectors or informers.
type reflecting struct {
	refusals
	stores map[kind]func() (map[string]uint64, error)
	cancel context.CancelFunc
	done   sync.WaitGroup
}

// follow starts watching a resource and recording its events.
type follow func(r *reflecting, ctx context.Context, k kind, from source)

func runClientGo(of library, begin follow) func(*story, *follower) (program, error) {
	return func(s *story, who *follower) (program, error) {
		ctx, cancel := context.WithCancel(context.Background())
		r := &reflecting{refusals: newRefusals(&who.tale), stores: map[kind]func() (map[string]uint64, error){}, cancel: cancel}
		endpoint := s.endpoint()
		config := &rest.Config{
			Host:            endpoint.URL,
			BearerToken:     who.name,
			TLSClientConfig: rest.TLSClientConfig{CAData: endpoint.CA},
			WrapTransport:   r.tap.Wrap,
			QPS:             -1,
		}
		for _, k := range kinds {
			from, err := of(config, s.space, k)
			if err != nil {
				cancel()
				return nil, err
			}
			begin(r, ctx, k, from)
		}
		return r, nil
	}
}

func (r *reflecting) held() (state, error) {
	r.tellExpired()
	all := state{}
	for k, held := range r.stores {
		var err error
		if all[k.plural], err = held(); err != nil {
			return nil, err
		}
	}
	return all, nil
}

func (r *reflecting) stop() {
	r.cancel()
	r.done.Wait()
}

// reflect runs a reflector that writes to a notebook. A pageSize of 0 selects streaming lists.
func reflect(pageSize int64) follow {
	return func(r *reflecting, ctx context.Context, k kind, from source) {
		book := &notebook{kind: k, tale: r.tale, objects: map[string]uint64{}}
		r.stores[k] = book.held
		reflector := cache.NewReflectorWithOptions(from.listerWatcher(pageSize == 0), from.example, book, cache.ReflectorOptions{})
		reflector.WatchListPageSize = pageSize
		r.done.Go(func() { reflector.RunWithContext(ctx) })
	}
}

// inform runs an informer and records its events.
func inform(r *reflecting, ctx context.Context, k kind, from source) {
	informer := cache.NewSharedIndexInformer(from.listerWatcher(true), from.example, 0, cache.Indexers{})
	tell := func(what what, object any) {
		if last, isGuess := object.(cache.DeletedFinalStateUnknown); isGuess {
			what, object = dropped, last.Obj
		}
		r.tale.tell(k.shown(what, object))
	}
	_, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(object any) { tell(applied, object) },
		UpdateFunc: func(_, object any) { tell(applied, object) },
		DeleteFunc: func(object any) { tell(deleted, object) },
	})
	r.stores[k] = func() (map[string]uint64, error) {
		held := map[string]uint64{}
		for _, object := range informer.GetStore().List() {
			seen := k.shown(listed, object)
			held[seen.Key] = seen.RV
		}
		return held, err
	}
	r.done.Go(func() { informer.RunWithContext(ctx) })
}

// shown converts a client-go object to a recorded event.
func (k kind) shown(what what, object any) shown {
	of, err := meta.Accessor(object)
	if err != nil {
		return shown{Kind: k.plural, What: failed, Why: err.Error()}
	}
	return shown{Kind: k.plural, What: what, Key: of.GetNamespace() + "/" + of.GetName(), RV: client.RV(of.GetResourceVersion())}
}

// notebook is a reflector store that records every operation.
type notebook struct {
	kind kind
	tale *tale

	mu      sync.Mutex
	objects map[string]uint64
}

func (n *notebook) Add(object any) error    { return n.note(applied, object) }
func (n *notebook) Update(object any) error { return n.note(applied, object) }
func (n *notebook) Delete(object any) error { return n.note(deleted, object) }
func (n *notebook) Resync() error           { return nil }

func (n *notebook) Replace(all []any, _ string) error {
	n.tale.tell(shown{Kind: n.kind.plural, What: listing})
	n.mu.Lock()
	clear(n.objects)
	n.mu.Unlock()
	for _, object := range all {
		if err := n.note(listed, object); err != nil {
			return err
		}
	}
	n.tale.tell(shown{Kind: n.kind.plural, What: synced})
	return nil
}

func (n *notebook) note(what what, object any) error {
	seen := n.kind.shown(what, object)
	n.tale.tell(seen)
	n.mu.Lock()
	defer n.mu.Unlock()
	if what == deleted {
		delete(n.objects, seen.Key)
	} else {
		n.objects[seen.Key] = seen.RV
	}
	return nil
}

func (n *notebook) held() (map[string]uint64, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	held := map[string]uint64{}
	for key, rv := range n.objects {
		held[key] = rv
	}
	return held, nil
}
