// Starting pods, and timing them.

package kubemark

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"

	"weir.dev/tests/real/internal/wait"
)

// podObserver follows all pods at the apiserver.
type podObserver struct {
	stop func()

	mu      sync.Mutex
	starts  []time.Duration // from a new pod's first event to the event that shows it running
	deleted int
}

func (c *Cluster) observePods(ctx context.Context) (*podObserver, error) {
	pods := c.Admin.CoreV1().Pods("")
	now, err := pods.List(ctx, metav1.ListOptions{Limit: 1})
	if err != nil {
		return nil, err
	}
	watcher, err := watchtools.NewRetryWatcherWithContext(ctx, now.ResourceVersion, &cache.ListWatch{WatchFuncWithContext: pods.Watch})
	if err != nil {
		return nil, err
	}
	o := &podObserver{stop: watcher.Stop}
	go o.record(watcher.ResultChan())
	return o, nil
}

func (o *podObserver) record(events <-chan watch.Event) {
	created := map[types.UID]time.Time{}
	for event := range events {
		pod, isPod := event.Object.(*corev1.Pod)
		if !isPod {
			continue
		}
		o.mu.Lock()
		switch at, isStarting := created[pod.UID]; {
		case event.Type == watch.Added:
			created[pod.UID] = time.Now()
		case event.Type == watch.Deleted:
			o.deleted++
		case isStarting && pod.Status.Phase == corev1.PodRunning:
			o.starts = append(o.starts, time.Since(at))
			delete(created, pod.UID)
		}
		o.mu.Unlock()
	}
}

// awaitPods waits until so many pods have started and so many are gone, and returns the times of the starts.
func (c *Cluster) awaitPods(ctx context.Context, o *podObserver, started, deleted int) (starts []time.Duration, err error) {
	check := func() error {
		o.mu.Lock()
		defer o.mu.Unlock()
		if starts = slices.Clone(o.starts); len(starts) < started || o.deleted < deleted {
			return fmt.Errorf("%d of %d have started, and %d of %d are gone", len(starts), started, o.deleted, deleted)
		}
		return nil
	}
	for {
		// A large cluster on a busy machine can take longer than one wait.
		before := len(starts)
		if err := c.Await(ctx, "the pods", check); err == nil || len(starts) == before {
			return starts, err
		}
	}
}

// RollOut replaces the pods of so many apps, which begin one interval after another. It returns the start times of the new pods once
// the old pods are gone.
func (c *Cluster) RollOut(ctx context.Context, apps int, interval time.Duration) ([]time.Duration, error) {
	pods, err := c.observePods(ctx)
	if err != nil {
		return nil, err
	}
	defer pods.stop()
	began := time.Now()
	patch := fmt.Appendf(nil, `{"spec":{"template":%s}}`, newAnnotation())
	for n := range apps {
		wait.Sleep(ctx, time.Until(began.Add(time.Duration(n)*interval)))
		if _, err := c.Admin.AppsV1().Deployments(appNamespace(n)).Patch(ctx, appName(n), types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			return nil, err
		}
	}
	return c.awaitPods(ctx, pods, apps*c.Replicas, apps*c.Replicas)
}

// newAnnotation returns a patch that changes any object.
func newAnnotation() []byte {
	return fmt.Appendf(nil, `{"metadata":{"annotations":{"weir.test/changed":"%d"}}}`, time.Now().UnixNano())
}

// Canaries are new pods that show whether their kubelets hear of them. They need no scheduler.
type Canaries struct {
	cluster *Cluster
	pods    *podObserver
	count   int
}

// CreateCanaries creates a pod on every stride-th node. The caller calls Finish.
func (c *Cluster) CreateCanaries(ctx context.Context, stride int) (*Canaries, error) {
	pods, err := c.observePods(ctx)
	if err != nil {
		return nil, err
	}
	canaries := &Canaries{cluster: c, pods: pods}
	for n := 0; n < c.Nodes; n += stride {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{GenerateName: canary + "-"}, Spec: podTemplate(canary).Spec}
		pod.Spec.NodeName = nodeName(n)
		if err := create(ctx, c.Admin.CoreV1().Pods(metav1.NamespaceDefault).Create, pod); err != nil {
			pods.stop()
			return nil, err
		}
		canaries.count++
	}
	return canaries, nil
}

// Finish waits until the pods run, deletes them, and returns their start times once they are gone.
func (k *Canaries) Finish(ctx context.Context) ([]time.Duration, error) {
	defer k.pods.stop()
	pods := k.cluster.Admin.CoreV1().Pods(metav1.NamespaceDefault)
	if _, err := k.cluster.awaitPods(ctx, k.pods, k.count, 0); err != nil {
		// The kubelets may never confirm a deletion.
		_ = pods.DeleteCollection(ctx, *metav1.NewDeleteOptions(0), metav1.ListOptions{})
		return nil, err
	}
	if err := pods.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}); err != nil {
		return nil, err
	}
	return k.cluster.awaitPods(ctx, k.pods, k.count, k.count)
}
