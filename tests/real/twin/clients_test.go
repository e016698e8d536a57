// The kinds of client, and the code of those that use client-go.

package twin

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	coordinationv1 "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/client-go/tools/pager"
)

// kind is a kind of client. It runs until ctx is done, and records what it sees in the run's journal.
type kind struct {
	name string
	run  func(context.Context, *run)
	// readsMirror is set if a mirror serves it while all is well. Secrets have none, and small consistent lists are passed.
	readsMirror bool
}

var kinds = []kind{
	{name: "informer", run: informOfConfigMaps, readsMirror: true},
	{name: "custom informer", run: informOfWidgets, readsMirror: true},
	{name: "shard informer", run: informOfShard, readsMirror: true},
	{name: "Secret informer", run: informOfSecrets},
	{name: "pager", run: everySecond(listInPages)},
	{name: "poller", run: everySecond(listPodsOfNode), readsMirror: true},
	{name: "writer", run: everySecond(apply)},
	{name: "leader", run: lead},
	{name: "log reader", run: followLog},
	{name: "Python watcher", run: inPython("watcher"), readsMirror: true},
	{name: "Python writer", run: inPython("writer")},
}

// operationTimeout bounds one operation, with all its pages and client-go's retries.
const operationTimeout = 10 * time.Second

// operationPause is the time between two operations of a client.
const operationPause = time.Second

func informOfConfigMaps(ctx context.Context, r *run) {
	inform(ctx, r, r.api.CoreV1().ConfigMaps(namespace), "")
}

func informOfShard(ctx context.Context, r *run) {
	inform(ctx, r, r.api.CoreV1().ConfigMaps(namespace), r.plane.shardSelector)
}

func informOfSecrets(ctx context.Context, r *run) {
	inform(ctx, r, r.api.CoreV1().Secrets(namespace), "")
}

func informOfWidgets(ctx context.Context, r *run) {
	widgets := schema.GroupVersionResource{Group: "twin.weir.test", Version: "v2", Resource: "widgets"}
	inform(ctx, r, dynamic.NewForConfigOrDie(r.config).Resource(widgets).Namespace(namespace), "")
}

type collection[List runtime.Object] interface {
	List(context.Context, metav1.ListOptions) (List, error)
	Watch(context.Context, metav1.ListOptions) (watch.Interface, error)
}

// inform runs an informer's reflector. Its failed requests are not recorded: they show as a new list or a delay.
func inform[List runtime.Object](ctx context.Context, r *run, c collection[List], shardSelector string) {
	source := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			options.ShardSelector = shardSelector
			return c.List(ctx, options)
		},
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			options.ShardSelector = shardSelector
			return c.Watch(ctx, options)
		},
	}
	// The default backoff is random and grows to a minute, so chance would decide which twin recovers first.
	options := cache.ReflectorOptions{Backoff: &wait.Backoff{Duration: time.Second}}
	cache.NewReflectorWithOptions(source, nil, r.contents, options).RunWithContext(ctx)
}

// everySecond repeats an operation, which returns the time as of which its result is current.
func everySecond(operation func(context.Context, *run) (time.Time, error)) func(context.Context, *run) {
	return func(ctx context.Context, r *run) {
		repeat(ctx, operationPause, func() {
			ctx, cancel := context.WithTimeout(ctx, operationTimeout)
			defer cancel()
			began := time.Now()
			if stamp, err := operation(ctx, r); err != nil {
				r.journal.fail(began, err)
			} else {
				r.journal.reach(stamp)
			}
		})
	}
}

// listInPages makes a consistent list.
func listInPages(ctx context.Context, r *run) (stamp time.Time, err error) {
	lister := pager.New(func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
		return r.api.CoreV1().ConfigMaps(namespace).List(ctx, options)
	})
	count := 0
	err = lister.EachListItem(ctx, metav1.ListOptions{Limit: pageSize}, func(object runtime.Object) error {
		if !strings.HasPrefix(object.(metav1.Object).GetName(), transient) {
			count++
		}
		stamp = cmp.Or(stamp, stampOf(object))
		return nil
	})
	if err == nil && count != pages*pageSize {
		err = fmt.Errorf("the list has %d objects", count)
	}
	return stamp, err
}

// listPodsOfNode accepts any resourceVersion, as node agents do.
func listPodsOfNode(ctx context.Context, r *run) (time.Time, error) {
	pods, err := r.api.CoreV1().Pods("").List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + node, ResourceVersion: "0"})
	if err != nil {
		return time.Time{}, err
	}
	if len(pods.Items) != 1 {
		return time.Time{}, fmt.Errorf("the list has %d pods", len(pods.Items))
	}
	return stampOf(&pods.Items[0]), nil
}

// apply writes to a resource that no other client reads.
func apply(ctx context.Context, r *run) (time.Time, error) {
	began := time.Now()
	body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"PodTemplate","metadata":{"name":%q,"annotations":{%q:%q}},
		"template":{"spec":{"containers":[{"name":"main","image":"none"}]}}}`, r.objectName(), stamped, newStamp())
	options := metav1.PatchOptions{FieldManager: "twin"}
	_, err := r.api.CoreV1().PodTemplates(namespace).Patch(ctx, r.objectName(), types.ApplyPatchType, body, options)
	return began, err
}

// lead is the only candidate for its lease, with kube-controller-manager's times.
func lead(ctx context.Context, r *run) {
	const renewDeadline = 10 * time.Second
	// resourcelock.NewFromKubeconfig sets this timeout too, but changes the user agent.
	config := *r.config
	config.Timeout = renewDeadline / 2
	lock := &resourcelock.LeaseLock{
		LeaseMeta:  metav1.ObjectMeta{Namespace: namespace, Name: r.objectName()},
		Client:     coordinationv1.NewForConfigOrDie(&config),
		LockConfig: resourcelock.ResourceLockConfig{Identity: r.objectName()},
	}
	repeat(ctx, time.Second, func() {
		leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
			Lock: recordedLock{lock, &r.journal}, LeaseDuration: 15 * time.Second, RenewDeadline: renewDeadline, RetryPeriod: 2 * time.Second,
			Callbacks: leaderelection.LeaderCallbacks{
				OnStartedLeading: func(context.Context) {},
				OnStoppedLeading: r.journal.loseLeadership,
			},
		})
	})
}

// recordedLock records each renewal.
type recordedLock struct {
	resourcelock.Interface
	journal *journal
}

func (l recordedLock) Update(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	began := time.Now()
	err := l.Interface.Update(ctx, record)
	if err == nil {
		l.journal.reach(began)
	}
	return err
}

// followLog is `kubectl logs -f`, which a person runs again whenever it ends.
func followLog(ctx context.Context, r *run) {
	repeat(ctx, operationPause, func() {
		began := time.Now()
		stream, err := r.api.CoreV1().Pods(namespace).GetLogs(stamped, &corev1.PodLogOptions{Follow: true}).Stream(ctx)
		if err != nil {
			r.journal.fail(began, err)
			return
		}
		defer stream.Close()
		lines := bufio.NewScanner(stream)
		for lines.Scan() {
			r.journal.reach(parseStamp(lines.Text()))
		}
		r.journal.fail(time.Now(), cmp.Or(lines.Err(), io.EOF))
	})
}
