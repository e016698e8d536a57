// controller-runtime managers.

package unmodified

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	controllers "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	runtimeclient "sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/config"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"weir.dev/tests/real/internal/client"
)

// TestRF03_ControllerRuntime runs controllers for a built-in resource (protobuf) and a custom resource on one
// manager's cache.
func TestRF03_ControllerRuntime(t *testing.T) { verifyClient(t, "controller-runtime") }

// TestRF03_ControllerRuntimeMetadata runs metadata-only controllers.
func TestRF03_ControllerRuntimeMetadata(t *testing.T) { verifyClient(t, "controller-runtime-metadata") }

// objectTypes constructs the object and list types that a manager reads.
type objectTypes struct {
	object func(resource) runtimeclient.Object
	list   func(resource) runtimeclient.ObjectList
}

// fullObjects reads whole objects: typed where there is a type.
var fullObjects = objectTypes{
	object: func(k resource) runtimeclient.Object {
		if k == configMaps {
			return &corev1.ConfigMap{}
		}
		object := &unstructured.Unstructured{}
		object.SetGroupVersionKind(k.newSource(""))
		return object
	},
	list: func(k resource) runtimeclient.ObjectList {
		if k == configMaps {
			return &corev1.ConfigMapList{}
		}
		list := &unstructured.UnstructuredList{}
		list.SetGroupVersionKind(k.newSource("List"))
		return list
	},
}

// metadataOnly reads PartialObjectMetadata.
var metadataOnly = objectTypes{
	object: func(k resource) runtimeclient.Object {
		object := &metav1.PartialObjectMetadata{}
		object.SetGroupVersionKind(k.newSource(""))
		return object
	},
	list: func(k resource) runtimeclient.ObjectList {
		list := &metav1.PartialObjectMetadataList{}
		list.SetGroupVersionKind(k.newSource("List"))
		return list
	},
}

// newSource returns the GroupVersionKind, with suffix appended to the kind.
func (k resource) newSource(suffix string) schema.GroupVersionKind {
	return schema.FromAPIVersionAndKind(k.apiVersion, k.name+suffix)
}

// runningManager is a running controller-runtime manager.
type runningManager struct {
	controllers.Manager
	types objectTypes
	ns    string
	expiryRecorder

	cancel context.CancelFunc
	done   sync.WaitGroup
	err    error // read after done
}

func runControllers(f objectTypes) func(*scenario, *testClient) (runningClient, error) {
	return func(s *scenario, c *testClient) (runningClient, error) {
		m := &runningManager{types: f, ns: s.ns, expiryRecorder: newExpiryRecorder(&c.events)}
		endpoint := s.endpoint()
		var err error
		m.Manager, err = controllers.NewManager(&rest.Config{
			Host:            endpoint.URL,
			BearerToken:     c.name,
			TLSClientConfig: rest.TLSClientConfig{CAData: endpoint.CA},
			WrapTransport:   m.tap.Wrap,
		}, m.options())
		if err != nil {
			return nil, err
		}
		for _, k := range resources {
			build := controllers.NewControllerManagedBy(m.Manager).Named(c.name + "-" + k.plural)
			if err := build.For(f.object(k)).Complete(m.reconciler(k)); err != nil {
				return nil, err
			}
		}
		ctx, cancel := context.WithCancel(context.Background())
		m.cancel = cancel
		m.done.Go(func() { m.err = m.Start(ctx) })
		return m, nil
	}
}

// options restricts the manager's cache to one namespace, and its ConfigMaps to one label.
func (m *runningManager) options() controllers.Options {
	skip := true
	return controllers.Options{
		Scheme:  scheme.Scheme,
		Metrics: metrics.Options{BindAddress: "0"},
		Cache: cache.Options{
			DefaultNamespaces: map[string]cache.Config{m.ns: {}},
			ByObject: map[runtimeclient.Object]cache.ByObject{
				m.types.object(configMaps): {Label: labels.SelectorFromSet(labels.Set{"side": configMaps.side})},
			},
		},
		Client:     runtimeclient.Options{Cache: &runtimeclient.CacheOptions{Unstructured: true}},
		Controller: config.Controller{SkipNameValidation: &skip},
	}
}

// reconciler records the cached state of each object it reconciles.
func (m *runningManager) reconciler(k resource) reconcile.Func {
	return func(ctx context.Context, r reconcile.Request) (reconcile.Result, error) {
		object := m.types.object(k)
		err := m.GetClient().Get(ctx, r.NamespacedName, object)
		seen := clientEvent{Kind: k.plural, Type: applied, Key: r.String(), RV: client.RV(object.GetResourceVersion())}
		if apierrors.IsNotFound(err) {
			seen.Type, seen.RV, err = deleted, 0, nil
		}
		if err == nil {
			m.events.add(seen)
		}
		return reconcile.Result{}, err
	}
}

func (m *runningManager) cached() (state, error) {
	m.recordExpired()
	all := state{}
	for _, k := range resources {
		list := m.types.list(k)
		if err := m.GetClient().List(context.Background(), list, runtimeclient.InNamespace(m.ns)); err != nil {
			return nil, fmt.Errorf("%s: %w", k.plural, err)
		}
		all[k.plural] = map[string]uint64{}
		err := meta.EachListItem(list, func(item runtime.Object) error {
			object, err := meta.Accessor(item)
			if err == nil {
				all[k.plural][object.GetNamespace()+"/"+object.GetName()] = client.RV(object.GetResourceVersion())
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

func (m *runningManager) stop() {
	m.cancel()
	m.done.Wait()
	if m.err != nil && !errors.Is(m.err, context.Canceled) {
		m.events.add(clientEvent{Type: failed, Reason: m.err.Error()})
	}
}
