// controller-runtime managers.

package clients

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

	"weir.dev/tests/real/client"
)

// TestRF03_ControllerRuntime runs controllers for a built-in resource (protobuf) and a custom resource on one
// manager's cache.
func TestRF03_ControllerRuntime(t *testing.T) { judge(t, "controller-runtime") }

// TestRF03_ControllerRuntimeMetadata runs metadata-only controllers.
func TestRF03_ControllerRuntimeMetadata(t *testing.T) { judge(t, "controller-runtime-metadata") }

// form constructs the object and list types that a manager reads.
type form struct {
	object func(kind) runtimeclient.Object
	list   func(kind) runtimeclient.ObjectList
}

// whole reads whole objects: typed where there is a type.
var whole = form{
	object: func(k kind) runtimeclient.Object {
		if k == configMaps {
			return &corev1.ConfigMap{}
		}
		object := &unstructured.Unstructured{}
		object.SetGroupVersionKind(k.of(""))
		return object
	},
	list: func(k kind) runtimeclient.ObjectList {
		if k == configMaps {
			return &corev1.ConfigMapList{}
		}
		list := &unstructured.UnstructuredList{}
		list.SetGroupVersionKind(k.of("List"))
		return list
	},
}

// metadata reads PartialObjectMetadata.
var metadata = form{
	object: func(k kind) runtimeclient.Object {
		object := &metav1.PartialObjectMetadata{}
		object.SetGroupVersionKind(k.of(""))
		return object
	},
	list: func(k kind) runtimeclient.ObjectList {
		list := &metav1.PartialObjectMetadataList{}
		list.SetGroupVersionKind(k.of("List"))
		return list
	},
}

// of returns the GroupVersionKind, with suffix appended to the kind.
func (k kind) of(suffix string) schema.GroupVersionKind {
	return schema.FromAPIVersionAndKind(k.apiVersion, k.name+suffix)
}

// managed is a running controller-runtime manager.
type managed struct {
	controllers.Manager
	form  form
	space string
	refusals

	cancel context.CancelFunc
	done   sync.WaitGroup
	err    error // read after done
}

func runControllers(f form) func(*story, *follower) (program, error) {
	return func(s *story, who *follower) (program, error) {
		m := &managed{form: f, space: s.space, refusals: newRefusals(&who.tale)}
		endpoint := s.endpoint()
		var err error
		m.Manager, err = controllers.NewManager(&rest.Config{
			Host:            endpoint.URL,
			BearerToken:     who.name,
			TLSClientConfig: rest.TLSClientConfig{CAData: endpoint.CA},
			WrapTransport:   m.tap.Wrap,
		}, m.options())
		if err != nil {
			return nil, err
		}
		for _, k := range kinds {
			build := controllers.NewControllerManagedBy(m.Manager).Named(who.name + "-" + k.plural)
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
func (m *managed) options() controllers.Options {
	skip := true
	return controllers.Options{
		Scheme:  scheme.Scheme,
		Metrics: metrics.Options{BindAddress: "0"},
		Cache: cache.Options{
			DefaultNamespaces: map[string]cache.Config{m.space: {}},
			ByObject: map[runtimeclient.Object]cache.ByObject{
				m.form.object(configMaps): {Label: labels.SelectorFromSet(labels.Set{"side": configMaps.side})},
			},
		},
		Client:     runtimeclient.Options{Cache: &runtimeclient.CacheOptions{Unstructured: true}},
		Controller: config.Controller{SkipNameValidation: &skip},
	}
}

// reconciler records the cached state of each object it reconciles.
func (m *managed) reconciler(k kind) reconcile.Func {
	return func(ctx context.Context, r reconcile.Request) (reconcile.Result, error) {
		object := m.form.object(k)
		err := m.GetClient().Get(ctx, r.NamespacedName, object)
		seen := shown{Kind: k.plural, What: applied, Key: r.String(), RV: client.RV(object.GetResourceVersion())}
		if apierrors.IsNotFound(err) {
			seen.What, seen.RV, err = deleted, 0, nil
		}
		if err == nil {
			m.tale.tell(seen)
		}
		return reconcile.Result{}, err
	}
}

func (m *managed) held() (state, error) {
	m.tellExpired()
	all := state{}
	for _, k := range kinds {
		list := m.form.list(k)
		if err := m.GetClient().List(context.Background(), list, runtimeclient.InNamespace(m.space)); err != nil {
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

func (m *managed) stop() {
	m.cancel()
	m.done.Wait()
	if m.err != nil && !errors.Is(m.err, context.Canceled) {
		m.tale.tell(shown{What: failed, Why: m.err.Error()})
	}
}
