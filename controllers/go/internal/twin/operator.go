// The operator. Each ConfigMap with the label managed has a Secret and a ServiceAccount as children, and the Secret shows all that
// the reconcile has read. LimitRanges stand for grandchildren, and ServiceAccounts with the label input for a user's objects.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/source"
)

// defaultName is the object that the operator creates if it is missing.
const defaultName = "default"

var managed = map[string]string{"managed": "true"}

type operator struct {
	client.Client
	namespace string
	// externalFile stands for a system outside the cluster.
	externalFile string
	events       chan event.GenericEvent
}

func (o *operator) watches(mgr ctrl.Manager) *builder.Builder {
	return ctrl.NewControllerManagedBy(mgr).
		For(&corev1.ConfigMap{}, cleaningUp("object deleted")).
		Owns(&corev1.Secret{}, cleaningUp("child deleted")).
		Owns(&corev1.ServiceAccount{}).
		Watches(&corev1.LimitRange{}, handler.EnqueueRequestsFromMapFunc(o.grandparent)).
		WatchesRawSource(source.Channel(o.events, &handler.EnqueueRequestForObject{}))
}

func cleaningUp(action string) builder.Predicates {
	return builder.WithPredicates(predicate.Funcs{DeleteFunc: func(e event.DeleteEvent) bool {
		note(action, e.Object.GetName(), e.Object.GetUID())
		return true
	}})
}

func (o *operator) key(name string) client.ObjectKey {
	return client.ObjectKey{Namespace: o.namespace, Name: name}
}

func (o *operator) named(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: o.namespace, Name: name}
}

func (o *operator) grandparent(ctx context.Context, grandchild client.Object) []ctrl.Request {
	var child corev1.ServiceAccount
	if o.Get(ctx, o.key(grandchild.GetName()), &child) != nil {
		return nil
	} else if owner := metav1.GetControllerOf(&child); owner != nil {
		return []ctrl.Request{{NamespacedName: o.key(owner.Name)}}
	}
	return nil
}

func (o *operator) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	var object corev1.ConfigMap
	if err := o.Get(ctx, request.NamespacedName, &object); apierrors.IsNotFound(err) {
		return ctrl.Result{}, o.reconcileMissing(ctx, request.Name)
	} else if err != nil {
		return ctrl.Result{}, err
	}
	defer note("reconciled", object.Name, object.UID)
	content, err := o.content(ctx, &object)
	if err != nil {
		return ctrl.Result{}, err
	}
	return ctrl.Result{}, errors.Join(o.keepSecret(ctx, &object, content), o.createAccount(ctx, &object))
}

func (o *operator) reconcileMissing(ctx context.Context, name string) error {
	if name == defaultName {
		object := &corev1.ConfigMap{ObjectMeta: o.named(name)}
		object.Labels = map[string]string{"managed": "true"}
		return client.IgnoreAlreadyExists(o.Create(ctx, object))
	}
	note("not found", name, "")
	return errors.Join(
		client.IgnoreNotFound(o.Delete(ctx, &corev1.Secret{ObjectMeta: o.named(name)})),
		client.IgnoreNotFound(o.Delete(ctx, &corev1.ServiceAccount{ObjectMeta: o.named(name)})))
}

func (o *operator) content(ctx context.Context, object *corev1.ConfigMap) (string, error) {
	var grandchild corev1.LimitRange
	// The test gives one of these an annotation, and the other no label, so the cache shows neither.
	var annotated, unmanaged corev1.ConfigMap
	shared, err := o.shared(ctx)
	err = cmp.Or(err,
		client.IgnoreNotFound(o.Get(ctx, o.key(object.Name), &grandchild)),
		o.Get(ctx, o.key("annotated"), &annotated),
		client.IgnoreNotFound(o.Get(ctx, o.key("unmanaged"), &unmanaged)))
	hidden := len(annotated.Annotations) + len(unmanaged.Name)
	return fmt.Sprintf("value=%s grandchild=%s hidden=%d %s", object.Data["value"], grandchild.Labels["value"], hidden, shared), err
}

// shared returns the part of the content that all objects have, and that only the poller watches.
func (o *operator) shared(ctx context.Context) (string, error) {
	var inputs corev1.ServiceAccountList
	external, err := os.ReadFile(o.externalFile)
	err = cmp.Or(err, o.List(ctx, &inputs, client.HasLabels{"input"}))
	return fmt.Sprintf("inputs=%d external=%s", len(inputs.Items), external), err
}

// keepSecret adopts an orphan, and leaves the child of another owner alone.
func (o *operator) keepSecret(ctx context.Context, object *corev1.ConfigMap, content string) error {
	child := &corev1.Secret{ObjectMeta: o.named(object.Name)}
	_, err := ctrl.CreateOrUpdate(ctx, o.Client, child, func() error {
		if owner := metav1.GetControllerOf(child); owner != nil && owner.UID != object.UID {
			return nil
		}
		child.Data = map[string][]byte{"content": []byte(content)}
		return ctrl.SetControllerReference(object, child, o.Scheme())
	})
	return err
}

// createAccount is content with any child of that name.
func (o *operator) createAccount(ctx context.Context, object *corev1.ConfigMap) error {
	child := &corev1.ServiceAccount{ObjectMeta: o.named(object.Name)}
	if err := ctrl.SetControllerReference(object, child, o.Scheme()); err != nil {
		return err
	}
	return client.IgnoreAlreadyExists(o.Create(ctx, child))
}

// poller asks for the default object, and for all objects when their shared content changes.
type poller struct {
	*operator
	isLeaderOnly bool
}

func (p poller) NeedLeaderElection() bool { return p.isLeaderOnly }

func (p poller) Start(ctx context.Context) error {
	var last string
	wait.UntilWithContext(ctx, func(ctx context.Context) {
		var objects corev1.ConfigMapList
		shared, err := p.shared(ctx)
		if err != nil || shared == last || p.List(ctx, &objects) != nil {
			return
		}
		last = shared
		for _, object := range append(objects.Items, corev1.ConfigMap{ObjectMeta: p.named(defaultName)}) {
			select {
			case p.events <- event.GenericEvent{Object: &object}:
			case <-ctx.Done():
			}
		}
	}, 200*time.Millisecond)
	return nil
}
