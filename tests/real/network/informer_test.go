// An informer of client-go at one proxy.

package network

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/record"
	"weir.dev/tests/real/internal/wait"
)

type informer struct {
	name       string
	collection *collection
	controller cache.Controller
	tap        client.Tap
	arrivals   sync.Map // the time of each update, by revision
}

func startInformer(t *testing.T, proxy *cluster.Member, c *collection) *informer {
	i := &informer{name: fmt.Sprintf("the informer of %s at %s", c.resource, proxy.Name), collection: c}
	api, err := dynamic.NewForConfig(&rest.Config{
		Host: proxy.Endpoint().URL, TLSClientConfig: rest.TLSClientConfig{CAData: proxy.Endpoint().CA},
		BearerToken: cluster.AdminToken, UserAgent: mirroredAgent,
		WrapTransport: func(next http.RoundTripper) http.RoundTripper {
			return i.tap.Wrap(proxy.Endpoint().AccessLog.Repeating(next, client.SlowReview))
		},
		// A proxy function gives the client its own connections, and not those to an earlier test's hosts.
		Proxy: http.ProxyURL(nil),
	})
	must(t, err)
	resource := api.Resource(schema.GroupVersionResource{Version: "v1", Resource: c.resource}).Namespace(namespace)
	source := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			return resource.List(ctx, options)
		},
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			// client-go's timeout can be as short as five minutes.
			options.TimeoutSeconds = new(int64(time.Hour.Seconds()))
			return resource.Watch(ctx, options)
		},
	}
	onUpdate := func(_, object any) {
		i.arrivals.LoadOrStore(client.RV(object.(metav1.Object).GetResourceVersion()), time.Now())
	}
	_, i.controller = cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: source, ObjectType: &unstructured.Unstructured{}, Handler: cache.ResourceEventHandlerFuncs{UpdateFunc: onUpdate},
	})
	go i.controller.RunWithContext(t.Context())
	wait.Eventually(t, "the initial events", wait.Timeout, func() error { return i.reached(c.latest()) })
	return i
}

func (i *informer) reached(rv uint64) error {
	if at := client.RV(i.controller.LastSyncResourceVersion()); at < rv {
		return fmt.Errorf("%s is at revision %d, want %d", i.name, at, rv)
	}
	return nil
}

// verify checks that one streaming list from a mirror has brought every change.
func (i *informer) verify(t *testing.T) {
	last := i.collection.latest()
	if err := wait.Within(wait.Timeout, func() error { return i.reached(last) }); err != nil {
		t.Errorf("after the repair: %v", err)
	}
	exchanges := i.tap.Exchanges()
	if len(exchanges) > 1 {
		t.Errorf("%s has watched or listed again; the first two of its %d requests:\n%s\n%s", i.name, len(exchanges), exchanges[0], exchanges[1])
		return
	}
	if header := exchanges[0].Header; !client.FromMirror(header) {
		t.Errorf("%s was answered by %q", i.name, header.Get(client.AnsweredByHeader))
	}
	events, err := exchanges[0].Events()
	must(t, err)
	observed := record.ObservedWatch{Initial: true, UpTo: last, Events: events}
	if violations := record.CheckWatch(i.collection.history, record.All, observed); len(violations) > 0 {
		t.Errorf("%s has %d violations, first: %.600s", i.name, len(violations), violations[0])
	}
}

// stall returns the longest time from a write's response to its event.
func (i *informer) stall(since time.Time) (longest time.Duration) {
	for _, w := range i.collection.written() {
		if arrived, ok := i.arrivals.Load(w.rv); ok && arrived.(time.Time).After(since) {
			longest = max(longest, arrived.(time.Time).Sub(w.acknowledged))
		}
	}
	return longest
}
