// List and watch functions for client-go.

package clients

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	partial "k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

// source provides client-go list and watch functions for one resource.
type source struct {
	example runtime.Object
	list    cache.ListWithContextFunc
	watch   cache.WatchFuncWithContext
	side    string
}

// library creates a source for one resource in one namespace.
type library func(config *rest.Config, space string, k kind) (source, error)

// lists adapts a typed List method to cache.ListWithContextFunc.
func lists[L runtime.Object](list func(context.Context, metav1.ListOptions) (L, error)) cache.ListWithContextFunc {
	return func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
		return list(ctx, options)
	}
}

// ofTypes uses the typed protobuf client for ConfigMaps and the dynamic client for custom resources.
func ofTypes(config *rest.Config, space string, k kind) (source, error) {
	if k != configMaps {
		return ofAnything(config, space, k)
	}
	config = rest.CopyConfig(config)
	config.ContentType, config.AcceptContentTypes = runtime.ContentTypeProtobuf, runtime.ContentTypeProtobuf+","+runtime.ContentTypeJSON
	set, err := kubernetes.NewForConfig(config)
	if err != nil {
		return source{}, err
	}
	of := set.CoreV1().ConfigMaps(space)
	return source{&corev1.ConfigMap{}, lists(of.List), of.Watch, k.side}, nil
}

func ofAnything(config *rest.Config, space string, k kind) (source, error) {
	set, err := dynamic.NewForConfig(config)
	if err != nil {
		return source{}, err
	}
	of := set.Resource(k.resource()).Namespace(space)
	return source{&unstructured.Unstructured{}, lists(of.List), of.Watch, k.side}, nil
}

func ofMetadata(config *rest.Config, space string, k kind) (source, error) {
	set, err := partial.NewForConfig(config)
	if err != nil {
		return source{}, err
	}
	of := set.Resource(k.resource()).Namespace(space)
	return source{&metav1.PartialObjectMetadata{}, lists(of.List), of.Watch, k.side}, nil
}

func (k kind) resource() schema.GroupVersionResource {
	return schema.FromAPIVersionAndKind(k.apiVersion, "").GroupVersion().WithResource(k.plural)
}

// inLists makes the reflector use list and watch instead of a streaming list.
type inLists struct{ *cache.ListWatch }

func (inLists) IsWatchListSemanticsUnSupported() bool { return true }

func (s source) listerWatcher(streams bool) cache.ListerWatcher {
	choose := func(options *metav1.ListOptions) {
		if s.side != "" {
			options.LabelSelector = "side=" + s.side
		}
	}
	both := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			choose(&options)
			return s.list(ctx, options)
		},
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			choose(&options)
			return s.watch(ctx, options)
		},
	}
	if !streams {
		return inLists{both}
	}
	return both
}
