// Tests with client-go's default settings.

package suite

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/dynamicinformer"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/metadata/metadatainformer"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/pager"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// defaultRESTConfig returns a client-go configuration for weir with default content negotiation.
func defaultRESTConfig(t testing.TB) *rest.Config {
	weir := endpoint(t)
	return &rest.Config{
		Host:            weir.URL,
		BearerToken:     cluster.AdminToken,
		UserAgent:       uniqueUserAgent(t, "shipped"),
		TLSClientConfig: rest.TLSClientConfig{CAData: weir.CA},
		QPS:             -1,
	}
}

// TestBW03_DefaultInformers runs client-go's typed, dynamic and metadata informers with their defaults
// (consistent initial read, protobuf where preferred). They must keep up, whichever source serves them.
func TestBW03_DefaultInformers(t *testing.T) {
	t.Parallel()
	config := defaultRESTConfig(t)
	ns := createNamespace(t)
	const objects = 5
	var before uint64
	for i := range objects {
		before = write(t, upstreamClient(t, cluster.AdminToken), http.MethodPost, configMaps.collectionPath(ns), configMaps.object(fmt.Sprintf("b-%d", i), ""))
	}
	typed, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	dynamics, err := dynamic.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	metadatas, err := metadata.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	resource := schema.GroupVersionResource{Version: "v1", Resource: "configmaps"}
	stores := map[string]cache.SharedIndexInformer{
		"typed":    informers.NewSharedInformerFactoryWithOptions(typed, 0, informers.WithNamespace(ns)).Core().V1().ConfigMaps().Informer(),
		"dynamic":  dynamicinformer.NewFilteredDynamicInformer(dynamics, resource, ns, 0, cache.Indexers{}, nil).Informer(),
		"metadata": metadatainformer.NewFilteredMetadataInformer(metadatas, resource, ns, 0, cache.Indexers{}, nil).Informer(),
	}
	for name, informer := range stores {
		go informer.RunWithContext(t.Context())
		wait.Eventually(t, name+" has synced", time.Minute, func() error {
			if !informer.HasSynced() || client.RV(informer.LastSyncResourceVersion()) < before {
				return fmt.Errorf("at %q", informer.LastSyncResourceVersion())
			}
			return nil
		})
		if cached := len(informer.GetStore().ListKeys()); cached != objects {
			t.Errorf("%s: %d objects when synced, want the %d written before", name, cached, objects)
		}
	}
	last := writeMixedHistory(t, upstreamClient(t, cluster.AdminToken), configMaps, ns)
	for name, informer := range stores {
		wait.Eventually(t, name+" has the last change", waitTimeout, func() error {
			cached, exists, err := informer.GetStore().GetByKey(ns + "/z")
			if err != nil || !exists || client.RV(cached.(metav1.Object).GetResourceVersion()) != last {
				return fmt.Errorf("exists: %v, %v", exists, err)
			}
			return nil
		})
	}
}

// TestPG06_PagerReadsEverything lists a collection with client-go's pager.
func TestPG06_PagerReadsEverything(t *testing.T) {
	t.Parallel()
	ns := createNamespace(t)
	const objects = 57
	populate(t, gauges, ns, objects)
	dynamics, err := dynamic.NewForConfig(defaultRESTConfig(t))
	if err != nil {
		t.Fatal(err)
	}
	of := dynamics.Resource(schema.GroupVersionResource{Group: "metering.weir.test", Version: "v1", Resource: "gauges"}).Namespace(ns)
	pages := pager.New(func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
		return of.List(ctx, options)
	})
	pages.PageSize = 10
	names := map[string]bool{}
	err = pages.EachListItem(t.Context(), metav1.ListOptions{}, func(object runtime.Object) error {
		names[object.(metav1.Object).GetName()] = true
		return nil
	})
	if err != nil || len(names) != objects {
		t.Errorf("%d of %d objects: %v", len(names), objects, err)
	}
	list, _, err := pages.List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if rv := list.(metav1.ListInterface).GetResourceVersion(); client.RV(rv) == 0 {
		t.Errorf("paginated list has resourceVersion %q", rv)
	}
}
