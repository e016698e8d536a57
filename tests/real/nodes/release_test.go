// The installed chart, and what can happen to its pods.

package nodes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/wait"
)

const imageValues = "--set image.repository=" + registry + "/weir --set image.tag=local"

// proxySync is several times the least interval at which kube-proxy writes its rules.
const proxySync = 3 * time.Second

// release is the chart in one topology.
type release struct {
	topology string
	// deployment has the pods to which clients connect.
	deployment string
	values     string
}

var (
	single  = release{topology: "single", deployment: "weir"}
	sharded = release{topology: "sharded", deployment: "weir-proxy", values: "--set topology=sharded --set shard.count=2"}
)

// install installs the chart, whose path may be followed by more of Helm's arguments, until the test ends.
func (r release) install(t *testing.T, chart string) {
	t.Helper()
	removeAtEnd(t)
	sh(t, fmt.Sprintf("helm install weir %s --namespace weir --create-namespace %s %s", chart, imageValues, r.values))
	awaitSettled(t)
}

func removeAtEnd(t *testing.T) {
	t.Cleanup(func() {
		sh(t, `helm uninstall weir --namespace weir --ignore-not-found
			kubectl --namespace weir delete pods --all --now --wait=false
			kubectl delete namespace weir --ignore-not-found`)
	})
}

// logWeirOnFailure adds the state and the logs of weir's pods to a test that fails.
func logWeirOnFailure(t *testing.T) {
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := shell.Run(`kubectl --namespace weir get pods,endpointslices --output wide
				kubectl --namespace weir get events --field-selector type=Warning
				kubectl --namespace weir logs --selector app.kubernetes.io/name=weir --all-containers --ignore-errors --prefix --tail 15`)
			t.Log(out)
		}
	})
}

// awaitSettled waits until weir's namespace has the wanted pods and no others, all up to date and ready.
func awaitSettled(t *testing.T) {
	t.Helper()
	await(t, "weir's pods", func() error {
		deployments, err := admin.AppsV1().Deployments("weir").List(t.Context(), metav1.ListOptions{})
		check(t, err)
		sets, err := admin.AppsV1().StatefulSets("weir").List(t.Context(), metav1.ListOptions{})
		check(t, err)
		wanted := 0
		for _, d := range deployments.Items {
			if d.Status.ObservedGeneration != d.Generation || d.Status.UpdatedReplicas != *d.Spec.Replicas {
				return fmt.Errorf("%s is not up to date", d.Name)
			}
			wanted += int(*d.Spec.Replicas)
		}
		for _, s := range sets.Items {
			updated := *s.Spec.Replicas
			if rolling := s.Spec.UpdateStrategy.RollingUpdate; rolling != nil {
				updated -= *rolling.Partition
			}
			if s.Status.ObservedGeneration != s.Generation || s.Status.UpdatedReplicas < updated {
				return fmt.Errorf("%s is not up to date", s.Name)
			}
			wanted += int(*s.Spec.Replicas)
		}
		pods := podsOf(t, "weir")
		if all, ready := len(pods), len(slices.DeleteFunc(pods, func(pod corev1.Pod) bool { return !isReady(pod) })); all != wanted || ready != wanted {
			return fmt.Errorf("%d of %d are ready, want %d", ready, all, wanted)
		}
		return nil
	})
}

// awaitWebhook waits until new pods are routed, which also needs kube-proxy and the apiserver to have learned of weir.
func awaitWebhook(t *testing.T) {
	t.Helper()
	probe := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "weir-probe", Labels: map[string]string{routeLabel: "preferred"}},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "agent", Image: agentImage}}},
	}
	await(t, "the webhook", func() error {
		pod, err := admin.CoreV1().Pods("default").Create(t.Context(), probe, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		if err == nil && pod.Annotations[routedAnnotation] == "" {
			return fmt.Errorf("the pod is not routed: %v", pod.Annotations)
		}
		return err
	})
	// That shows only one node's kube-proxy. On a node that lags, a preferred pod would fall back for good.
	wait.Sleep(t.Context(), proxySync)
}

// ready brings the release back to two ready servers that route pods.
func (r release) ready(t *testing.T) {
	t.Helper()
	r.scale(t, 2)
	awaitWebhook(t)
}

func (r release) scale(t *testing.T, replicas int) {
	t.Helper()
	sh(t, fmt.Sprintf("kubectl --namespace weir scale deployment/%s --replicas %d", r.deployment, replicas))
	awaitSettled(t)
}

// servers returns the pods to which clients connect.
func (r release) servers(t *testing.T) []corev1.Pod {
	t.Helper()
	return slices.DeleteFunc(podsOf(t, "weir"), func(pod corev1.Pod) bool { return pod.OwnerReferences[0].Kind != "ReplicaSet" })
}

// kill ends a pod's process without a drain: by SIGKILL, or in a cluster whose nodes are out of reach by a forced deletion.
func kill(t *testing.T, pod corev1.Pod) {
	t.Helper()
	if ownDir == "" {
		sh(t, "kubectl --namespace weir delete pod --force --grace-period 0 "+pod.Name)
		return
	}
	container := pod.Status.ContainerStatuses[0]
	sh(t, ctr(pod.Spec.NodeName)+" tasks kill --signal SIGKILL "+strings.TrimPrefix(container.ContainerID, "containerd://"))
	awaitRestart(t, pod, 1)
}

// awaitRestart waits until the kubelet has restarted a pod's container so many more times.
func awaitRestart(t *testing.T, pod corev1.Pod, times int32) {
	t.Helper()
	await(t, "the restart of "+pod.Name, func() error {
		now, err := admin.CoreV1().Pods(pod.Namespace).Get(t.Context(), pod.Name, metav1.GetOptions{})
		check(t, err)
		if status := now.Status.ContainerStatuses[0]; status.RestartCount < pod.Status.ContainerStatuses[0].RestartCount+times {
			return fmt.Errorf("its state is %v", status.State)
		}
		return nil
	})
}
