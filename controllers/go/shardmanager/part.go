// An informer of this member's part, with the namespace, selectors and transform that the manager's cache gave it.
//
// The cache resolves those from several layers of options, which a program's NewCache may change again. So the library
// reads the result from the informer's requests.

package shardmanager

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"regexp"
	"sync/atomic"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	toolscache "k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"weir.dev/controllers/internal/whole"
)

type partInformer struct {
	toolscache.SharedIndexInformer
	whole     whole.Informer // the same informer
	form      form
	logger    klog.Logger
	server    toolscache.ListerWatcherWithContext
	transform toolscache.TransformFunc // set before the informer runs; nil if there is none
	// listed is nil until the informer has sent a list.
	listed atomic.Pointer[scope]
}

// scope says which objects an informer would hold without sharding.
type scope struct {
	namespace string // empty for all
	labels    labels.Selector
	fields    fields.Selector
}

// RunWithContext uses the group's logger. The cache gives its informers a context without the manager's logger.
func (i *partInformer) RunWithContext(ctx context.Context) {
	i.SharedIndexInformer.RunWithContext(log.IntoContext(ctx, i.logger))
}

func (i *partInformer) SetTransform(transform toolscache.TransformFunc) error {
	if err := i.SharedIndexInformer.SetTransform(transform); err != nil {
		return err
	}
	i.transform = transform
	return nil
}

type listerKey struct{}

func (i *partInformer) list(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
	return i.server.ListWithContext(context.WithValue(ctx, listerKey{}, i), options)
}

// scope sends a small list if the informer has sent none yet, as before the member joins.
func (i *partInformer) scope(ctx context.Context) (*scope, error) {
	if i.listed.Load() == nil {
		if _, err := i.list(ctx, metav1.ListOptions{Limit: 1}); err != nil {
			return nil, err
		}
		// The program's NewCache has replaced the HTTP client.
		i.listed.CompareAndSwap(nil, &scope{labels: labels.Everything(), fields: fields.Everything()})
	}
	return i.listed.Load(), nil
}

var namespacedCollection = regexp.MustCompile(`/namespaces/([^/]+)/[^/]+$`)

func parseScope(list *url.URL) (*scope, error) {
	byLabel, labelErr := labels.Parse(list.Query().Get("labelSelector"))
	byField, fieldErr := fields.ParseSelector(list.Query().Get("fieldSelector"))
	parsed := &scope{labels: byLabel, fields: byField}
	if match := namespacedCollection.FindStringSubmatch(list.Path); match != nil {
		parsed.namespace = match[1]
	}
	return parsed, errors.Join(labelErr, fieldErr)
}

// recordingScopes returns a copy of the client that tells each partInformer the scope of its lists.
func recordingScopes(client *http.Client) *http.Client {
	if client == nil {
		return nil
	}
	copied := *client
	copied.Transport = scopeRecorder{cmp.Or(client.Transport, http.DefaultTransport)}
	return &copied
}

type scopeRecorder struct{ next http.RoundTripper }

func (r scopeRecorder) WrappedRoundTripper() http.RoundTripper { return r.next }

func (r scopeRecorder) RoundTrip(request *http.Request) (*http.Response, error) {
	if informer, isList := request.Context().Value(listerKey{}).(*partInformer); isList {
		// The server refuses a malformed selector.
		if parsed, err := parseScope(request.URL); err == nil {
			informer.listed.CompareAndSwap(nil, parsed)
		}
	}
	return r.next.RoundTrip(request)
}
