// Checks that reads return what they would without sharding.

package shardmanager

import (
	"context"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

func TestReconcileListsAnOwnedKindWhole(t *testing.T) {
	options, logs := withLogs()
	r := twoPods(t, options)
	r.put("Secret", "input", theirs)
	r.complete(r.pods().Owns(secret), r.recorder("", func(ctx context.Context, _ reconcile.Request) {
		if len(r.recorded("")) == 0 {
			expectEqual(t, "Secrets", r.listed(ctx, &corev1.SecretList{}), "input ours theirs")
		}
	}))
	r.start()
	r.awaitSeen("", "ours")
	if !strings.Contains(logs.String(), "shardmanager.OnlyChildren") {
		t.Errorf("the log does not name the declaration:\n%s", logs)
	}
}

func TestGetOfAnotherMembersObjectObeysTheCachesOptions(t *testing.T) {
	t.Parallel()
	byLabel := labels.SelectorFromSet(labels.Set{"type": "true"})
	replaceLabels := func(item any) (any, error) {
		item.(metav1.Object).SetLabels(map[string]string{"transformed": "true"})
		return item, nil
	}
	selected := cache.Config{LabelSelector: byLabel, Transform: replaceLabels}
	with := func(options cache.Options) manager.Options { return manager.Options{Cache: options} }
	for name, options := range map[string]manager.Options{
		"defaults":         with(cache.Options{DefaultLabelSelector: byLabel, DefaultTransform: replaceLabels}),
		"of the kind":      with(cache.Options{ByObject: map[client.Object]cache.ByObject{secret: {Label: byLabel, Transform: replaceLabels}}}),
		"of the namespace": with(cache.Options{DefaultNamespaces: map[string]cache.Config{"ops": selected, cache.AllNamespaces: {}}}),
		"a field":          with(cache.Options{DefaultFieldSelector: fields.OneTermEqualSelector("type", "true"), DefaultTransform: replaceLabels}),
		"a name": with(cache.Options{
			DefaultFieldSelector: fields.OneTermNotEqualSelector("metadata.name", "theirs"), DefaultTransform: replaceLabels,
		}),
		"in NewCache": {NewCache: func(config *rest.Config, options cache.Options) (cache.Cache, error) {
			options.DefaultNamespaces = map[string]cache.Config{"ops": selected}
			return cache.New(config, options)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r := twoPods(t, options)
			r.put("Secret", "selected", theirs)
			r.label("Secret", "selected", "type")
			r.complete(r.pods(), r.recorder(""))
			r.start()
			r.await("the manager", func() bool { return isClosed(r.manager.Elected()) })
			var found corev1.Secret
			r.must(r.manager.GetClient().Get(t.Context(), key("selected"), &found))
			expectEqual(t, "the labels", fmt.Sprint(found.Labels), "map[transformed:true]")
			for _, absent := range []string{"theirs", "", "no/name"} {
				if err := r.manager.GetClient().Get(t.Context(), key(absent), &found); !apierrors.IsNotFound(err) {
					t.Errorf("the Secret %q: %v", absent, err)
				}
			}
		})
	}
}

func TestMapFunctionThatMissesCachesTheKindWhole(t *testing.T) {
	options, logs := withLogs()
	r := twoPods(t, options)
	r.put("ConfigMap", "theirs", ours)
	getsChild := handler.EnqueueRequestsFromMapFunc(func(ctx context.Context, o client.Object) []reconcile.Request {
		var child corev1.Secret
		if r.manager.GetClient().Get(ctx, client.ObjectKeyFromObject(o), &child) == nil {
			r.record("mapped", child.Name)
		}
		return nil
	})
	r.complete(r.pods().Owns(secret).Watches(&corev1.ConfigMap{}, getsChild), r.recorder(""))
	r.start()
	r.awaitSeen("mapped", "theirs")
	if r.hasRequested("get secrets") || !strings.Contains(logs.String(), "a map function gets an object") {
		t.Errorf("the map function has sent a request, or the log lacks the reason:\n%s", logs)
	}
}
