// The objects and loads of the weights subcommand. Like kubelets and controllers, the loads use protobuf and accept gzip.

package main

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/version"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"weir.dev/tests/real/internal/client"
)

const (
	// weightsUser is also its token. Unlike the admin, it goes through RBAC and flow control.
	weightsUser         = "weights"
	weighedServices     = "/api/v1/namespaces/" + variedNamespace + "/services"
	weighedServiceCount = 500
	weighedPodCount     = 200
	weighedWatchers     = 400
	// tokenOwner names a service account, and the pod to which its tokens are bound.
	tokenOwner = "owner"
	// largeSliceFactor gives the large EndpointSlice 60 endpoints.
	largeSliceFactor  = 6
	withInitialEvents = "watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
)

// requestPace is a number of requests, which come in bursts at an interval.
type requestPace struct {
	count, burst int
	interval     time.Duration
}

var (
	// Small requests come at about the rate of the whole cluster under load, and a few at a time. One at a time, each would mostly
	// pay for waking the apiserver.
	requestRound = requestPace{320, 4, 25 * time.Millisecond}
	listRound    = requestPace{40, 1, 50 * time.Millisecond}
	changeRound  = requestPace{20, 1, 100 * time.Millisecond}
	checkRound   = requestPace{100, 1, 20 * time.Millisecond}
)

func (p requestPace) offsets() []time.Duration {
	offsets := make([]time.Duration, p.count)
	for n := range offsets {
		offsets[n] = time.Duration(n/p.burst) * p.interval
	}
	return offsets
}

// weighedRequest sends the nth request of a round.
type weighedRequest func(ctx context.Context, n int) error

// paced returns the load of one round.
func paced(ctx context.Context, pace requestPace, request weighedRequest) func() error {
	return func() error {
		errs := make([]error, pace.count)
		err := sendOpenLoop(ctx, pace.offsets(), func(n int, _ time.Time) {
			ctx, cancel := context.WithTimeout(ctx, requestTimeout)
			defer cancel()
			errs[n] = request(ctx, n)
		})
		return cmp.Or(append(errs, err)...)
	}
}

// weightLoads sends requests to the apiserver or to weir.
type weightLoads struct {
	typed  *kubernetes.Clientset
	raw    *client.Client
	json   *client.Client
	leases []*coordinationv1.Lease
	// needsMirror fails a streaming list that weir has passed through.
	needsMirror bool
}

func newWeightLoads(endpoint client.Endpoint) (*weightLoads, error) {
	typed, err := kubernetes.NewForConfig(&rest.Config{
		Host: endpoint.URL, TLSClientConfig: rest.TLSClientConfig{CAData: endpoint.CA}, BearerToken: weightsUser, QPS: -1,
		ContentConfig: rest.ContentConfig{ContentType: runtime.ContentTypeProtobuf}, WarningHandler: rest.NoWarnings{},
	})
	c := newClient(endpoint, weightsUser)
	return &weightLoads{typed: typed, raw: c.WithAccept(client.Protobuf), json: c}, err
}

// fill creates the objects, and returns the apiserver's version.
func (l *weightLoads) fill(ctx context.Context, b *testbed) (*version.Info, error) {
	binding := rbacv1.ClusterRoleBinding{
		ObjectMeta: named(weightsUser), RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "cluster-admin"},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: weightsUser}},
	}
	owner := newPod(tokenOwner, "node-0")
	owner.Spec.ServiceAccountName = tokenOwner
	err := errors.Join(
		b.create(ctx, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding),
		b.createSomeVariedPods(ctx, weighedPodCount),
		b.create(ctx, "/api/v1/namespaces/kube-public/serviceaccounts", corev1.ServiceAccount{ObjectMeta: named(tokenOwner)}),
		b.create(ctx, "/api/v1/namespaces/kube-public/pods", owner),
		b.createEndpointSlices(ctx),
		b.storeScannedEvents(ctx),
		b.createEach(weighedServiceCount, func(admin *client.Client, n int) error {
			spec := corev1.ServiceSpec{Selector: map[string]string{"app": sliceName(n)}, Ports: []corev1.ServicePort{{Name: "http", Port: 80}}}
			_, err := post(ctx, admin, weighedServices, corev1.Service{ObjectMeta: named(sliceName(n)), Spec: spec})
			return err
		}),
	)
	if err != nil {
		return nil, err
	}
	l.leases = make([]*coordinationv1.Lease, requestRound.count)
	err = inParallel(len(l.leases), 16, func(n int) (err error) {
		name := fmt.Sprint("node-", n)
		lease := &coordinationv1.Lease{ObjectMeta: named(name), Spec: coordinationv1.LeaseSpec{HolderIdentity: &name}}
		l.leases[n], err = l.typed.CoordinationV1().Leases(variedNamespace).Create(ctx, lease, metav1.CreateOptions{})
		return err
	})
	if err != nil {
		return nil, err
	}
	return l.typed.Discovery().ServerVersion()
}

func weighedPod(n int) string { return variedPod(n % weighedPodCount).Name }

func (l *weightLoads) getPod(ctx context.Context, n int) error {
	_, err := l.typed.CoreV1().Pods(variedNamespace).Get(ctx, weighedPod(n), metav1.GetOptions{})
	return err
}

func (l *weightLoads) listOnePod(ctx context.Context, n int) error {
	_, err := l.typed.CoreV1().Pods(variedNamespace).List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + weighedPod(n)})
	return err
}

func (l *weightLoads) listAll(ctx context.Context, _ int) error {
	_, errPods := get(ctx, l.raw, variedPods+"?resourceVersion=0", acceptsGzip())
	_, errServices := get(ctx, l.raw, weighedServices+"?resourceVersion=0", acceptsGzip())
	return errors.Join(errPods, errServices)
}

func (l *weightLoads) renewLease(ctx context.Context, n int) (err error) {
	l.leases[n].Spec.RenewTime = new(metav1.NowMicro())
	l.leases[n], err = l.typed.CoordinationV1().Leases(variedNamespace).Update(ctx, l.leases[n], metav1.UpdateOptions{})
	return err
}

func (l *weightLoads) createEvent(ctx context.Context, n int) error {
	event := &corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{GenerateName: "started-"},
		InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: variedNamespace, Name: weighedPod(n)},
		Reason:         "Started", Message: "Container started", Type: corev1.EventTypeNormal,
	}
	_, err := l.typed.CoreV1().Events(variedNamespace).Create(ctx, event, metav1.CreateOptions{})
	return err
}

func (l *weightLoads) patchPodStatus(ctx context.Context, n int) error {
	// A patch that changes nothing is not stored.
	patch := fmt.Appendf(nil, `{"status":{"conditions":[{"type":"Ready","status":"False","message":"%d"}]}}`, time.Now().UnixNano())
	_, err := l.typed.CoreV1().Pods(variedNamespace).Patch(ctx, weighedPod(n), types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
	return err
}

// changeSlice writes slices with factor times the usual number of endpoints.
func (l *weightLoads) changeSlice(factor int) weighedRequest {
	return func(ctx context.Context, n int) error {
		slice := endpointSlice(n % sliceCount)
		for further := 1; further < factor; further++ {
			slice.Endpoints = append(slice.Endpoints, endpointSlice(further*sliceCount).Endpoints...)
		}
		_, err := l.typed.DiscoveryV1().EndpointSlices(metav1.NamespacePublic).Update(ctx, &slice, metav1.UpdateOptions{})
		return err
	}
}

func (l *weightLoads) createToken(ctx context.Context, _ int) error {
	owner := &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: tokenOwner}
	request := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{BoundObjectRef: owner}}
	_, err := l.typed.CoreV1().ServiceAccounts(metav1.NamespacePublic).CreateToken(ctx, tokenOwner, request, metav1.CreateOptions{})
	return err
}

func (l *weightLoads) reviewAccess(ctx context.Context, _ int) error {
	read := &authorizationv1.ResourceAttributes{Verb: "watch", Resource: "pods"}
	review := &authorizationv1.SelfSubjectAccessReview{Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: read}}
	_, err := l.typed.AuthorizationV1().SelfSubjectAccessReviews().Create(ctx, review, metav1.CreateOptions{})
	return err
}

// checkAsForwarder sends a forwarder's health check over a new connection. weir knows it by the lack of a token and a User-Agent.
func (l *weightLoads) checkAsForwarder(ctx context.Context, _ int) error {
	forwarder := client.NewHTTP1(l.raw.Endpoint, "", "")
	defer forwarder.Close()
	header, err := get(ctx, forwarder, "/livez?exclude=etcd", nil)
	// The apiserver would have set this header.
	if err == nil && header.Get("Audit-Id") != "" {
		err = errors.New("weir has passed a forwarder's check through")
	}
	return err
}

// holdWatch opens watches of one pod that stay open until held ends, as a kubelet's do. So each needs memory of its own.
func (l *weightLoads) holdWatch(held context.Context) weighedRequest {
	return func(_ context.Context, n int) error {
		body, err := l.openStream(held, onePodStream(n))
		if err == nil {
			context.AfterFunc(held, func() { body.Close() })
		}
		return err
	}
}

func (l *weightLoads) streamOnePod(ctx context.Context, n int) error {
	return l.stream(ctx, onePodStream(n))
}

func onePodStream(n int) string {
	return variedPods + "?fieldSelector=metadata.name%3D" + weighedPod(n) + "&" + withInitialEvents
}

func (l *weightLoads) streamNoService(ctx context.Context, _ int) error {
	return l.stream(ctx, weighedServices+"?labelSelector=absent&"+withInitialEvents)
}

func (l *weightLoads) streamAll(path string) weighedRequest {
	return func(ctx context.Context, _ int) error { return l.stream(ctx, path+"?"+withInitialEvents) }
}

func acceptsGzip() http.Header { return http.Header{"Accept-Encoding": {"gzip"}} }

// stream reads a streaming list up to its bookmark.
func (l *weightLoads) stream(ctx context.Context, path string) error {
	body, err := l.openStream(ctx, path)
	if err != nil {
		return err
	}
	return body.Close()
}

// openStream is like stream, but leaves the watch open.
func (l *weightLoads) openStream(ctx context.Context, path string) (io.ReadCloser, error) {
	if l.needsMirror {
		// weir would pass a consistent read through if its proof came late.
		path += "&resourceVersion=0"
	}
	response, err := open(ctx, l.raw, path, acceptsGzip())
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if err := l.readInitialEvents(response); err != nil {
		response.Body.Close()
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return response.Body, nil
}

func (l *weightLoads) readInitialEvents(response *http.Response) (err error) {
	if l.needsMirror && !client.FromMirror(response.Header) {
		return fmt.Errorf("answered by %q", response.Header.Get(client.AnsweredByHeader))
	}
	var body io.Reader = bufio.NewReader(response.Body)
	if response.Header.Get("Content-Encoding") == "gzip" {
		if body, err = gzip.NewReader(body); err != nil {
			return err
		}
	}
	return readToBookmark(body)
}

func readToBookmark(body io.Reader) error {
	for {
		frame, err := client.ReadFrame(body)
		if err != nil || frame.Type == string(watch.Bookmark) {
			return err
		}
	}
}

// awaitMirrors waits until weir serves the loads from mirrors, and demands that from then on.
func (l *weightLoads) awaitMirrors(ctx context.Context) error {
	l.needsMirror = true
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	for _, path := range []string{variedPods, weighedServices, allSlices} {
		for err := l.streamAll(path)(ctx, 0); err != nil; err = l.streamAll(path)(ctx, 0) {
			if sleep(ctx, 100*time.Millisecond) != nil {
				return err
			}
		}
	}
	return nil
}

// startWatchers opens kube-proxy's watch of EndpointSlices on so many connections. They end with ctx.
func (l *weightLoads) startWatchers(ctx context.Context) (*listeners, error) {
	watchers := &listeners{slices: make([]eventCount, weighedWatchers)}
	_ = inParallel(weighedWatchers, 8, func(n int) error { // the status has the first failure
		c := newClient(l.raw.Endpoint, weightsUser).WithAccept(client.Protobuf)
		context.AfterFunc(ctx, c.Close)
		watchers.start(ctx, c, listenedSlices, &watchers.slices[n])
		return nil
	})
	if status := watchers.status(); status.Error != "" || status.Passed > 0 {
		return nil, fmt.Errorf("the watchers: %+v", status)
	}
	return watchers, nil
}

// startCompressedWatchers is like startWatchers, but each watch begins as a streaming list with gzip. Their events are not counted.
func (l *weightLoads) startCompressedWatchers(ctx context.Context) error {
	return inParallel(weighedWatchers, 8, func(int) error {
		watcher := weightLoads{raw: newClient(l.raw.Endpoint, weightsUser).WithAccept(client.Protobuf)}
		context.AfterFunc(ctx, watcher.raw.Close)
		body, err := watcher.openStream(ctx, listenedSlices+"&"+withInitialEvents)
		if err == nil {
			go func() {
				defer body.Close()
				_, _ = io.Copy(io.Discard, body) // until ctx ends
			}()
		}
		return err
	})
}

func awaitEvents(ctx context.Context, watchers *listeners, events int64) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for {
		status := watchers.status()
		if status.Events >= events {
			return nil
		}
		if status.Error != "" || sleep(ctx, settleStep) != nil {
			return fmt.Errorf("the watchers have not got %d events: %+v", events, status)
		}
	}
}
