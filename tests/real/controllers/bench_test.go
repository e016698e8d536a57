// The objects of `weir bench fill` under the real controllers, and their removal by `weir bench clean`.

package controllers

import (
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

const (
	benchLabel = "app.kubernetes.io/managed-by=weir-bench"
	benchCount = 4
	benchNode  = "weir-bench-node-00000"
)

var (
	nodes      = builtIn("", "Node", "nodes", nil)
	benchKinds = []kind{
		pods, configMaps, secrets, services, nodes,
		builtIn("coordination.k8s.io", "Lease", "leases", nil),
		builtIn("storage.k8s.io", "CSIDriver", "csidrivers", nil),
		builtIn("node.k8s.io", "RuntimeClass", "runtimeclasses", nil),
	}
)

// The test is not parallel, because the controllers of the long mode would also act on other tests' pods.
func TestFilledObjectsSurviveUntilBenchClean(t *testing.T) {
	if modes.IsPlain() {
		t.Skip("needs the weir binary")
	}
	s := newFixture(t)
	// The nodes are left to the fill of pods.
	s.bench("fill --i-own-this-cluster --kind pods,configmaps,secrets,services,leases,csidrivers,runtimeclasses --count 4 --nodes 4 --namespaces 2")
	s.awaitObserved(waitTimeout, pods)
	if modes.IsLong() {
		s.awaitNodeControllers()
	}
	for _, k := range benchKinds {
		if found := s.filled(k); len(found) != benchCount {
			t.Errorf("%d of %d %s are left", len(found), benchCount, k.plural)
		}
	}
	s.assertNothingEvictsOrSchedules()

	// The name is one that a fill gives.
	bystander := s.create(configMaps, "configmap-0000000")
	s.bench("clean")
	for _, k := range append(slices.Clone(benchKinds), builtIn("", "Namespace", "namespaces", nil)) {
		if found := s.filled(k); len(found) > 0 {
			t.Errorf("%d %s are left after the clean", len(found), k.plural)
		}
	}
	if s.absent(bystander) == nil {
		t.Error("the clean deleted an object that no fill has created")
	}
}

// bench runs `weir bench` through weir.
func (s *fixture) bench(arguments string) {
	s.Helper()
	kubeconfig, err := plane.WriteKubeconfig("bench", plane.Weir.Endpoint(0), cluster.AdminToken)
	if err != nil {
		s.Fatal(err)
	}
	args := append([]string{"bench", "--kubeconfig", kubeconfig}, strings.Fields(arguments)...)
	if out, err := exec.CommandContext(s.Context(), cluster.WeirBinary(), args...).CombinedOutput(); err != nil {
		s.Fatalf("weir bench %s: %v\n%s", arguments, err, out)
	}
}

// filled returns a kind's objects that have the label of `weir bench`.
func (s *fixture) filled(k kind) []unstructured.Unstructured {
	s.Helper()
	list, err := s.upstream.Resource(k.resource()).List(s.Context(), metav1.ListOptions{LabelSelector: benchLabel})
	if err != nil {
		s.Fatal(err)
	}
	return list.Items
}

// assertNothingEvictsOrSchedules covers the cases that take too long to wait for: admission adds tolerations that
// expire after five minutes to a pod without its own.
func (s *fixture) assertNothingEvictsOrSchedules() {
	s.Helper()
	for _, pod := range s.filled(pods) {
		if pod.GetDeletionTimestamp() != nil {
			s.Errorf("%s is being deleted", pod.GetName())
		}
		tolerations, _, _ := unstructured.NestedSlice(pod.Object, "spec", "tolerations")
		for _, toleration := range tolerations {
			if _, expires := toleration.(map[string]any)["tolerationSeconds"]; expires {
				s.Errorf("%s has the toleration %v", pod.GetName(), toleration)
			}
		}
	}
	for _, node := range s.filled(nodes) {
		unschedulable, _, _ := unstructured.NestedBool(node.Object, "spec", "unschedulable")
		allocatable, _, _ := unstructured.NestedMap(node.Object, "status", "allocatable")
		if !unschedulable || len(allocatable) > 0 {
			s.Errorf("%s can take pods: unschedulable %t, allocatable %v", node.GetName(), unschedulable, allocatable)
		}
	}
}

// awaitNodeControllers runs pod garbage collection and taint eviction until each has deleted a pod that lacks the
// precautions of a fill.
func (s *fixture) awaitNodeControllers() {
	s.Helper()
	orphan := s.createBound("orphan", "missing")
	evicted := s.createBound("evicted", benchNode)
	manager, err := plane.StartManagerBinary("node-controllers", plane.Program("kube-controller-manager"), plane.B.Direct(),
		cluster.AdminToken, "--node-startup-grace-period", "5s",
		"--controllers", "pod-garbage-collector-controller,node-lifecycle-controller,taint-eviction-controller")
	if err != nil {
		s.Fatal(err)
	}
	defer manager.Kill()
	wait.Eventually(s, "the pod on a missing node is collected", 3*time.Minute, func() error { return s.absent(orphan) })
	wait.Eventually(s, "the pod on a filled node is evicted", 3*time.Minute, func() error {
		pod, err := s.resourceClient(s.upstream, pods).Get(s.Context(), evicted.GetName(), metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			s.Fatal("a pod on a filled node was collected")
		}
		if err == nil && pod.GetDeletionTimestamp() == nil {
			return errors.New("it has no deletionTimestamp")
		}
		return err
	})
}

// createBound creates a pod on a node, which tolerates an unreachable node for one second.
func (s *fixture) createBound(name, node string) object {
	s.Helper()
	toleration := map[string]any{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": int64(1)}
	spec := map[string]any{"containers": containers["containers"], "nodeName": node, "tolerations": []any{toleration}}
	return s.create(builtIn("", "Pod", "pods", map[string]any{"spec": spec}), name)
}
