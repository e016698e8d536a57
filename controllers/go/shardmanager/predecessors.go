// Repeats the reconcile of an object that was created again, for as long as it meets a child of its predecessor.
//
// Without sharding, that child's deletion enqueues the name. But the child has the slot of the predecessor's uid, so its
// events go to another member.

package shardmanager

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"weir.dev/controllers/sharding"
)

// The delay before the next reconcile is half the object's age, within these bounds.
const (
	minRepeatDelay = time.Second
	maxRepeatDelay = 30 * time.Second
)

// meet notes an object of an owned kind that the reconcile has read.
func (a *admission) meet(child metav1.Object) {
	owner := metav1.GetControllerOfNoCopy(child)
	if owner == nil || owner.Name != a.object.GetName() || owner.UID == a.object.GetUID() {
		return
	}
	isOfKind := schema.FromAPIVersionAndKind(owner.APIVersion, owner.Kind).GroupKind() == a.kind.gvk.GroupKind()
	if namespace := a.object.GetNamespace(); isOfKind && (namespace == "" || namespace == child.GetNamespace()) {
		a.mustRepeat.Store(true)
	}
}

// repeatIfNeeded changes the reconciler's result only if that would not bring the request back in time.
func (a *admission) repeatIfNeeded(result reconcile.Result, err error) (reconcile.Result, error) {
	switch {
	case !a.mustRepeat.Load():
	case errors.Is(err, reconcile.TerminalError(nil)):
		err = fmt.Errorf("sharding: retrying while a child of the object's predecessor remains: %s", err.Error())
	case err == nil && (result.RequeueAfter > 0 || !result.Requeue):
		delay := min(max(time.Since(a.object.GetCreationTimestamp().Time)/2, minRepeatDelay), maxRepeatDelay)
		if result.RequeueAfter <= 0 || result.RequeueAfter > delay {
			result.RequeueAfter = delay
		}
	}
	return result, err
}

// newClient wraps the manager's client, which also serves the reads that bypass the cache.
func (g *Group) newClient(create client.NewClientFunc) client.NewClientFunc {
	if create == nil {
		create = client.New
	}
	return func(config *rest.Config, options client.Options) (client.Client, error) {
		created, err := create(config, options)
		if err != nil {
			return nil, err
		}
		wrapped := meetingClient{created, g}
		if watcher, canWatch := created.(client.WithWatch); canWatch {
			return meetingClientWithWatch{wrapped, watcher}, nil
		}
		return wrapped, nil
	}
}

// meetingClient shows a reconcile's admission the children that the reconcile meets.
type meetingClient struct {
	client.Client
	group *Group
}

type meetingClientWithWatch struct {
	meetingClient
	watcher client.WithWatch
}

func (c meetingClientWithWatch) Watch(ctx context.Context, list client.ObjectList, options ...client.ListOption) (watch.Interface, error) {
	return c.watcher.Watch(ctx, list, options...)
}

// ownedKind returns a nil kind unless a reconcile asks for an owned kind.
func (c meetingClient) ownedKind(ctx context.Context, o runtime.Object) (*kind, *admission) {
	admitted := admissionOf(ctx)
	// The program may have replaced the group's cache, which Complete then reports.
	if admitted == nil || c.group.cache == nil {
		return nil, nil
	}
	if k, _ := c.group.cache.formOf(o); k != nil && k.key == sharding.Owned {
		return k, admitted
	}
	return nil, nil
}

func (c meetingClient) Get(ctx context.Context, key client.ObjectKey, out client.Object, options ...client.GetOption) error {
	err := c.Client.Get(ctx, key, out, options...)
	if k, admitted := c.ownedKind(ctx, out); k != nil && err == nil {
		admitted.meet(out)
	}
	return err
}

func (c meetingClient) List(ctx context.Context, out client.ObjectList, options ...client.ListOption) error {
	err := c.Client.List(ctx, out, options...)
	if k, admitted := c.ownedKind(ctx, out); k != nil && err == nil {
		return meta.EachListItem(out, func(item runtime.Object) error {
			if child, hasMetadata := item.(metav1.Object); hasMetadata {
				admitted.meet(child)
			}
			return nil
		})
	}
	return err
}

func (c meetingClient) Patch(ctx context.Context, o client.Object, patch client.Patch, options ...client.PatchOption) error {
	err := c.Client.Patch(ctx, o, patch, options...)
	if k, admitted := c.ownedKind(ctx, o); k != nil && err == nil {
		admitted.meet(o)
	}
	return err
}

// Create finds out whose child has the name if that is taken. This needs no request for a child that the member caches.
func (c meetingClient) Create(ctx context.Context, o client.Object, options ...client.CreateOption) error {
	err := c.Client.Create(ctx, o, options...)
	k, admitted := c.ownedKind(ctx, o)
	if k == nil || !apierrors.IsAlreadyExists(err) || o.GetName() == "" {
		return err
	}
	key := client.ObjectKeyFromObject(o)
	isOwn := func(child metav1.Object) bool { return metav1.IsControlledBy(child, admitted.object) }
	if slices.ContainsFunc(c.group.cached(k, key), isOwn) {
		return err
	}
	if child, getErr := c.group.cache.getFromServer(ctx, form{gvk: k.gvk, isMetadata: true}, key, nil); getErr == nil {
		admitted.meet(child)
	} else {
		// The child may have gone just now.
		admitted.mustRepeat.Store(true)
	}
	return err
}
