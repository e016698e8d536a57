// The manager's cache. It decides for each read of a sharded kind whether this member's part can answer it.

package shardmanager

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/apiutil"

	"weir.dev/controllers/sharding"
)

const declareOnlyChildren = "if the controllers need only the children of the reconciled object, " +
	"declare the kind with shardmanager.OnlyChildren"

type shardedCache struct {
	// Cache has this member's part of the declared kinds until they are widened, and all objects of the others.
	cache.Cache
	group  *Group
	scheme *runtime.Scheme
	mapper meta.RESTMapper
	server func() (client.Client, error)
	// checks has an element for each deletion of a child that is being checked.
	checks    chan struct{}
	isStarted atomic.Bool
}

func (g *Group) newCache(create cache.NewCacheFunc, config *rest.Config, options cache.Options) (cache.Cache, error) {
	sharded := options
	sharded.NewInformer = g.newInformer(options.NewInformer)
	sharded.HTTPClient = recordingScopes(options.HTTPClient)
	part, err := create(config, sharded)
	if err != nil {
		return nil, err
	}
	c := &shardedCache{
		Cache: part, group: g, scheme: options.Scheme, mapper: options.Mapper, checks: make(chan struct{}, maxChecks),
		server: sync.OnceValues(func() (client.Client, error) {
			return client.New(config, client.Options{HTTPClient: options.HTTPClient, Scheme: options.Scheme, Mapper: options.Mapper})
		}),
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.cache = c
	return c, nil
}

// formOf returns a nil kind for an object or a list whose kind is not declared.
func (c *shardedCache) formOf(o runtime.Object) (*kind, form) {
	gvk, err := apiutil.GVKForObject(o, c.scheme)
	if err != nil {
		return nil, form{} // the inner cache reports it
	}
	if _, isObject := o.(client.Object); !isObject {
		gvk.Kind = strings.TrimSuffix(gvk.Kind, "List")
	}
	c.group.mu.RLock()
	defer c.group.mu.RUnlock()
	return c.group.kinds[gvk.GroupKind()], newForm(gvk, o)
}

func newForm(gvk schema.GroupVersionKind, o runtime.Object) form {
	f := form{gvk: gvk}
	switch o.(type) {
	case runtime.Unstructured:
		f.isUnstructured = true
	case *metav1.PartialObjectMetadata, *metav1.PartialObjectMetadataList:
		f.isMetadata = true
	}
	return f
}

// blank returns an empty object of the form.
func (c *shardedCache) blank(f form) (client.Object, error) {
	var o runtime.Object = &unstructured.Unstructured{}
	if f.isMetadata {
		o = &metav1.PartialObjectMetadata{}
	} else if !f.isUnstructured {
		var err error
		if o, err = c.scheme.New(f.gvk); err != nil {
			return nil, err
		}
	}
	o.GetObjectKind().SetGroupVersionKind(f.gvk)
	object, hasMetadata := o.(client.Object)
	if !hasMetadata {
		return nil, fmt.Errorf("sharding: %T has no metadata", o)
	}
	return object, nil
}

func (c *shardedCache) Start(ctx context.Context) error {
	c.isStarted.Store(true)
	return c.Cache.Start(ctx)
}

func (c *shardedCache) Get(ctx context.Context, key client.ObjectKey, out client.Object, options ...client.GetOption) error {
	k, f := c.formOf(out)
	admitted := admissionOf(ctx)
	if k == nil {
		if admitted != nil {
			c.group.need(f.gvk.GroupKind())
		}
		return c.Cache.Get(ctx, key, out, options...)
	}
	found, err := c.getDeclared(ctx, k, f, key, options)
	if err != nil {
		return err
	}
	if admitted != nil && admitted.kind == k && isSuccessor(found, admitted.object) {
		return apierrors.NewConflict(schema.GroupResource{Group: f.gvk.Group, Resource: f.gvk.Kind}, key.Name,
			errors.New("it was created again during this reconcile, and may belong to another replica"))
	}
	if reflect.TypeOf(out) != reflect.TypeOf(found) {
		return fmt.Errorf("sharding: the cache has %T, not %T", found, out)
	}
	reflect.ValueOf(out).Elem().Set(reflect.ValueOf(found).Elem())
	return nil
}

func isSuccessor(a, b metav1.Object) bool {
	return a.GetName() == b.GetName() && a.GetNamespace() == b.GetNamespace() && a.GetUID() != b.GetUID()
}

// getDeclared asks the server for an object that the cache may lack only because it holds a part.
func (c *shardedCache) getDeclared(ctx context.Context, k *kind, f form, key client.ObjectKey, options []client.GetOption) (client.Object, error) {
	found, err := c.blank(f)
	if err != nil {
		return nil, err
	}
	isWhole := c.group.isWhole(k, f)
	if err = c.Cache.Get(ctx, key, found, options...); isWhole || !apierrors.IsNotFound(err) {
		return found, err
	} else if admissionOf(ctx) != nil || !c.group.isHandling(ctx) {
		return c.lookUp(ctx, k, f, key, options...)
	}
	// Each member handles every event of a kind that is not sharded, one at a time. So a request for each would hold all events
	// up, and with them the start.
	if err := c.awaitWhole(ctx, k, f, "a map function gets an object that is not in this replica's part"); err != nil {
		return nil, err
	}
	return found, c.Cache.Get(ctx, key, found, options...)
}

func (c *shardedCache) List(ctx context.Context, out client.ObjectList, options ...client.ListOption) error {
	k, f := c.formOf(out)
	admitted := admissionOf(ctx)
	if k == nil && admitted != nil {
		c.group.need(f.gvk.GroupKind())
	}
	if k == nil || c.isPartEnough(ctx, k) {
		return c.Cache.List(ctx, out, options...)
	}
	reason := "a list that needs the objects of other replicas"
	if admitted != nil && k.key == sharding.Owned {
		reason = "a reconcile lists it; " + declareOnlyChildren
	}
	if err := c.awaitWhole(ctx, k, f, reason); err != nil {
		return err
	}
	return c.Cache.List(ctx, out, options...)
}

// isPartEnough is true for a reconcile that lists only children, and for an event handler of a sharded controller that looks
// for objects to enqueue. The other members do the same for their parts. A referenced kind has more than children.
func (c *shardedCache) isPartEnough(ctx context.Context, k *kind) bool {
	if k.key == sharding.Owned && k.isReferenced.Load() {
		return false
	} else if admissionOf(ctx) != nil {
		return k.hasOnlyChildren
	}
	for _, s := range c.group.allSources() {
		if (k == s.kind || k.key == sharding.Owned) && s.isHandling(ctx) {
			return true
		}
	}
	return false
}
