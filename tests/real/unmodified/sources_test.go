// List and watch functions for client-go.

package unmodified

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

// sourceFactory creates a source for one resource in one namespace.
type sourceFactory func(config *rest.Config, ns string, k resource) (source, error)

// lists adapts a typed List method to cache.ListWithContextFunc.
func lists[L runtime.Object](list func(context.Context, metav1.ListOptions) (L, error)) cache.ListWithContextFunc {
	return func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
		return list(ctx, options)
	}
}

// typedSource uses the typed protobuf client for ConfigMaps and the dynamic client for custom resources.
func typedSource(config *rest.Config, ns string, k resource) (source, error) {
	if k != configMaps {
		return dynamicSource(config, ns, k)
	}
	config = rest.CopyConfig(config)
	config.ContentType, config.AcceptContentTypes = runtime.ContentTypeProtobuf, runtime.ContentTypeProtobuf+","+runtime.ContentTypeJSON
	set, err := kubernetes.NewForConfig(config)
	if err != nil {
		return source{}, err
	}
	newSource := set.CoreV1().ConfigMaps(ns)
	return source{&corev1.ConfigMap{}, lists(newSource.List), newSource.Watch, k.side}, nil
}

func dynamicSource(config *rest.Config, ns string, k resource) (source, error) {
	set, err := dynamic.NewForConfig(config)
	if err != nil {
		return source{}, err
	}
	newSource := set.Resource(k.resource()).Namespace(ns)
	return source{&unstructured.Unstructured{}, lists(newSource.List), newSource.Watch, k.side}, nil
}

func metadataSource(config *rest.Config, ns string, k resource) (source, error) {
	set, err := partial.NewForConfig(config)
	if err != nil {
		return source{}, err
	}
	newSource := set.Resource(k.resource()).Namespace(ns)
	return source{&metav1.PartialObjectMetadata{}, lists(newSource.List), newSource.Watch, k.side}, nil
}

func (k resource) resource() schema.GroupVersionResource {
	return schema.FromAPIVersionAndKind(k.apiVersion, "").GroupVersion().WithResource(k.plural)
}

// listOnly makes the reflector use list and watch instead of a streaming list.
type listOnly struct{ *cache.ListWatch }

func (listOnly) IsWatchListSemanticsUnSupported() bool { return true }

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
		return listOnly{both}
	}
	return both
}
