// Asks the server for an object that this member's part lacks, and answers as an unsharded cache would.

package shardmanager

import (
	"context"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/apiutil"
)

// lookUp returns the server's object after the cache's transform, or NotFound unless it matches the cache's selectors.
func (c *shardedCache) lookUp(ctx context.Context, k *kind, f form, key client.ObjectKey, options ...client.GetOption) (client.Object, error) {
	found, informer, err := c.getSelected(ctx, k, f, key, options...)
	if err != nil {
		return nil, err
	}
	if informer.transform != nil {
		transformed, err := informer.transform(found)
		if err != nil {
			return nil, fmt.Errorf("sharding: cannot transform the %s %s: %w", f.gvk.Kind, key, err)
		}
		var isObject bool
		if found, isObject = transformed.(client.Object); !isObject {
			return nil, fmt.Errorf("sharding: the cache's transform has returned a %T, which has no metadata", transformed)
		}
	}
	found.GetObjectKind().SetGroupVersionKind(f.gvk) // as a cache does
	return found, nil
}

// lookUpMetadata returns nil if the server has no object of that name that matches the cache's selectors.
func (c *shardedCache) lookUpMetadata(ctx context.Context, k *kind, key client.ObjectKey) (metav1.Object, error) {
	found, _, err := c.getSelected(ctx, k, form{gvk: k.gvk, isMetadata: true}, key)
	return found, client.IgnoreNotFound(err)
}

// getSelected also returns the informer that would hold the object.
func (c *shardedCache) getSelected(ctx context.Context, k *kind, f form, key client.ObjectKey, options ...client.GetOption) (client.Object, *partInformer, error) {
	notFound := apierrors.NewNotFound(schema.GroupResource{Group: f.gvk.Group, Resource: f.gvk.Kind}, key.Name)
	isNamespaced, err := apiutil.IsGVKNamespaced(f.gvk, c.mapper)
	if err != nil {
		return nil, nil, err
	} else if !isNamespaced {
		key.Namespace = ""
	}
	// A cache finds nothing under such a key, while a client refuses to ask for it.
	if !isPathSegment(key.Name) || isNamespaced && !isPathSegment(key.Namespace) {
		return nil, nil, notFound
	}
	informer, err := c.group.informerFor(ctx, k, f, key.Namespace)
	if err != nil {
		return nil, nil, err
	} else if informer == nil {
		return nil, nil, notFound
	}
	found, err := c.getFromServer(ctx, f, key, options)
	if err != nil {
		return nil, nil, err
	}
	if isSelected, err := c.selects(ctx, informer, found); err != nil {
		return nil, nil, err
	} else if !isSelected {
		return nil, nil, notFound
	}
	return found, informer, nil
}

func isPathSegment(name string) bool {
	return name != "" && len(rest.IsValidPathSegmentName(name)) == 0
}

// informerFor prefers an informer of the form. It returns nil if the cache does not cover the namespace.
func (g *Group) informerFor(ctx context.Context, k *kind, f form, namespace string) (*partInformer, error) {
	informers := g.informers(k)
	if ofForm := slices.DeleteFunc(slices.Clone(informers), func(i *partInformer) bool { return i.form != f }); len(ofForm) > 0 {
		informers = ofForm
	} else if len(informers) == 0 {
		return nil, fmt.Errorf("sharding: the cache has no informer of %s", f.gvk.Kind)
	}
	var ofAllNamespaces *partInformer
	for _, informer := range informers {
		scope, err := informer.scope(ctx)
		if err != nil {
			return nil, err
		} else if scope.namespace == namespace {
			return informer, nil
		} else if scope.namespace == "" {
			ofAllNamespaces = informer
		}
	}
	return ofAllNamespaces, nil
}

func (c *shardedCache) getFromServer(ctx context.Context, f form, key client.ObjectKey, options []client.GetOption) (client.Object, error) {
	server, err := c.server()
	if err != nil {
		return nil, err
	}
	found, err := c.blank(f)
	if err != nil {
		return nil, err
	}
	if err = server.Get(ctx, key, found, options...); apierrors.IsForbidden(err) {
		return nil, fmt.Errorf("sharding: cannot tell whether another replica has the %s %s (%w); grant get on that kind", f.gvk.Kind, key, err)
	}
	return found, err
}

// selects leaves a selector of other fields than the name and the namespace to the server, which alone knows their meaning.
func (c *shardedCache) selects(ctx context.Context, informer *partInformer, o client.Object) (bool, error) {
	scope, err := informer.scope(ctx)
	if err != nil || !scope.labels.Matches(labels.Set(o.GetLabels())) {
		return false, err
	}
	known := fields.Set{"metadata.name": o.GetName(), "metadata.namespace": o.GetNamespace()}
	if !slices.ContainsFunc(scope.fields.Requirements(), func(r fields.Requirement) bool { return !known.Has(r.Field) }) {
		return scope.fields.Matches(known), nil
	}
	server, err := c.server()
	if err != nil {
		return false, err
	}
	var list metav1.PartialObjectMetadataList
	list.SetGroupVersionKind(informer.form.gvk.GroupVersion().WithKind(informer.form.gvk.Kind + "List"))
	byName := fields.AndSelectors(fields.OneTermEqualSelector("metadata.name", o.GetName()), scope.fields)
	err = server.List(ctx, &list, client.InNamespace(o.GetNamespace()), client.MatchingFieldsSelector{Selector: byName})
	return len(list.Items) > 0, err
}
