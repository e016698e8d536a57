// Checks that the nodes work, and of who answers them.

package kubemark

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Readiness has each node's Ready condition with the time of its last transition, so that it also shows a change that was undone.
type Readiness map[string]string

// Readiness reads the nodes' conditions.
func (c *Cluster) Readiness(ctx context.Context) (Readiness, error) {
	nodes, err := c.Admin.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	readiness := Readiness{}
	for _, node := range nodes.Items {
		for _, condition := range node.Status.Conditions {
			if condition.Type == corev1.NodeReady {
				readiness[node.Name] = fmt.Sprint(condition.Status, " since ", condition.LastTransitionTime.Unix())
			}
		}
	}
	return readiness, nil
}

// CheckStayedReady fails unless every node has been Ready from the earlier reading until now.
func (c *Cluster) CheckStayedReady(ctx context.Context, earlier Readiness) error {
	now, err := c.Readiness(ctx)
	if err != nil {
		return err
	}
	stayed := 0
	for node, condition := range now {
		if condition == earlier[node] && strings.HasPrefix(condition, string(corev1.ConditionTrue)) {
			stayed++
		}
	}
	if stayed < c.Nodes {
		return fmt.Errorf("%d of %d nodes did not stay Ready", c.Nodes-stayed, c.Nodes)
	}
	return nil
}

// AwaitHeartbeats waits until every node has renewed its lease anew.
func (c *Cluster) AwaitHeartbeats(ctx context.Context, since time.Time) error {
	return c.Await(ctx, "the heartbeats", func() error {
		leases, err := c.Admin.CoordinationV1().Leases(corev1.NamespaceNodeLease).List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		for _, lease := range leases.Items {
			if lease.Spec.RenewTime.Time.Before(since) {
				return fmt.Errorf("the last one of %s was at %s", lease.Name, lease.Spec.RenewTime)
			}
		}
		return nil
	})
}

// ChangeSlice changes an annotation of an EndpointSlice.
func (c *Cluster) ChangeSlice(ctx context.Context, namespace, name string) error {
	_, err := c.Admin.DiscoveryV1().EndpointSlices(namespace).Patch(ctx, name, types.MergePatchType, newAnnotation(), metav1.PatchOptions{})
	return err
}

// AwaitCurrentProxies changes an EndpointSlice, and waits until every kube-proxy holds the same slices as the apiserver.
func (c *Cluster) AwaitCurrentProxies(ctx context.Context) error {
	if err := c.ChangeSlice(ctx, metav1.NamespaceDefault, canary); err != nil {
		return err
	}
	return c.Await(ctx, "the kube-proxies", func() error {
		want, err := c.sumOfSliceRevisions(ctx)
		if err != nil {
			return err
		}
		sums, err := fetch(sumsAddress, "/")
		if err != nil {
			return err
		}
		current := slices.DeleteFunc(strings.Fields(sums), func(sum string) bool { return sum != strconv.Itoa(want) })
		if len(current) < c.Nodes {
			return fmt.Errorf("%d of %d are current", len(current), c.Nodes)
		}
		return nil
	})
}

func (c *Cluster) sumOfSliceRevisions(ctx context.Context) (sum int, err error) {
	list, err := c.Admin.DiscoveryV1().EndpointSlices("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return 0, err
	}
	for _, slice := range list.Items {
		revision, err := strconv.Atoi(slice.ResourceVersion)
		if err != nil {
			return 0, err
		}
		sum += revision
	}
	return sum, nil
}

// CheckSources fails unless one of the sources answered the main watch of this program on every node: the kubelet's last watch of
// pods, or kube-proxy's last watch of EndpointSlices.
func (c *Cluster) CheckSources(name Caller, allowed ...Source) error {
	requests, err := c.requests.since(time.Time{})
	if err != nil {
		return err
	}
	counts, matching := map[Source]int{}, 0
	for program, source := range mainWatches(requests) {
		if program.name != name {
			continue
		}
		counts[source]++
		if slices.Contains(allowed, source) {
			matching++
		}
	}
	if matching < c.Nodes {
		return fmt.Errorf("the main watches of %s were answered by %v, want %v", name, counts, allowed)
	}
	return nil
}

// UsualSource returns the source of a program's watches while nothing fails.
func (c *Cluster) UsualSource(name Caller) Source {
	if c.UsesWeir(name) {
		return FromMirror
	}
	return FromAPIServer
}
