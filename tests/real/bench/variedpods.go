// Pods that differ as those of a real cluster do: by workload, and in the identifiers of each pod.

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"weir.dev/tests/real/internal/client"
)

const (
	variedNamespace = "varied"
	variedPods      = "/api/v1/namespaces/" + variedNamespace + "/pods"
	variedWorkloads = 200
)

var words = strings.Fields("account audit billing cache cart catalog edge event gateway image index invoice ledger login mail media " +
	"metric order payment price queue render report search session shipping stock store stream tax token user")

// texts draws the parts of a pod.
type texts struct{ *rand.Rand }

func newTexts(number int, stream uint64) texts {
	return texts{rand.New(rand.NewPCG(uint64(number), stream))}
}

func (t texts) words(count int, separator string) string {
	drawn := make([]string, count)
	for n := range drawn {
		drawn[n] = words[t.IntN(len(words))]
	}
	return strings.Join(drawn, separator)
}

func (t texts) hex(digits int) (text string) {
	for len(text) < digits {
		text += fmt.Sprintf("%016x", t.Uint64())
	}
	return text[:digits]
}

// variedPod returns the same pod for the same number. The pods of a workload share their spec, and are listed together.
func variedPod(number int) corev1.Pod {
	workload := number % variedWorkloads
	shared, own := newTexts(workload, 1), newTexts(number, 2)
	app, hash := shared.words(2, "-"), shared.hex(9)
	pod := newPod(fmt.Sprintf("%s-%s-%s", app, hash, own.hex(7)), fmt.Sprintf("node-%d", own.IntN(offloadNodes)))
	pod.Labels = map[string]string{"app": app, "pod-template-hash": hash, "team": shared.words(1, "")}
	pod.Annotations = map[string]string{"example.com/config-checksum": shared.hex(64)}
	pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: app + "-" + hash, UID: types.UID(shared.hex(32))}}
	started := metav1.NewTime(time.Unix(1_767_225_600+own.Int64N(3_000_000), 0))
	pod.Status = corev1.PodStatus{
		Phase: corev1.PodRunning, StartTime: &started,
		HostIP: fmt.Sprint("192.0.2.", 1+own.IntN(250)), PodIP: fmt.Sprintf("198.18.%d.%d", own.IntN(256), own.IntN(256)),
	}
	for _, kind := range []corev1.PodConditionType{corev1.PodInitialized, corev1.PodReady, corev1.ContainersReady, corev1.PodScheduled} {
		pod.Status.Conditions = append(pod.Status.Conditions, corev1.PodCondition{Type: kind, Status: corev1.ConditionTrue, LastTransitionTime: started})
	}
	pod.Spec.Containers = nil
	for n := range 1 + shared.IntN(3) {
		container := shared.container(n)
		pod.Spec.Containers = append(pod.Spec.Containers, container)
		pod.Status.ContainerStatuses = append(pod.Status.ContainerStatuses, corev1.ContainerStatus{
			Name: container.Name, Ready: true, Image: container.Image, ImageID: "sha256:" + shared.hex(64), ContainerID: "containerd://" + own.hex(64),
			State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: started}},
		})
	}
	return pod
}

func (t texts) container(number int) corev1.Container {
	container := corev1.Container{
		Name:  fmt.Sprint(t.words(1, ""), number),
		Image: fmt.Sprintf("weir.test/%s:%d.%d.%d", t.words(2, "/"), t.IntN(4), t.IntN(30), t.IntN(10)),
		Ports: []corev1.ContainerPort{{ContainerPort: 1_024 + t.Int32N(9_000)}},
		Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{
			corev1.ResourceCPU:    *resource.NewMilliQuantity(10+t.Int64N(2_000), resource.DecimalSI),
			corev1.ResourceMemory: *resource.NewQuantity((1+t.Int64N(64))<<25, resource.BinarySI),
		}},
	}
	for n := range 3 + t.IntN(16) {
		value := []string{fmt.Sprintf("https://%s.example.com/%s", t.words(2, "."), t.words(2, "/")), fmt.Sprint(t.IntN(10_000)), t.hex(24)}[t.IntN(3)]
		container.Env = append(container.Env, corev1.EnvVar{Name: fmt.Sprint(strings.ToUpper(t.words(2, "_")), n), Value: value})
	}
	return container
}

func (b *testbed) createVariedPods(ctx context.Context) error {
	return b.createSomeVariedPods(ctx, b.pods)
}

// createSomeVariedPods writes each pod and then its status, so that the apiserver records the fields of two managers.
func (b *testbed) createSomeVariedPods(ctx context.Context, count int) error {
	if err := b.create(ctx, "/api/v1/namespaces", corev1.Namespace{ObjectMeta: named(variedNamespace)}); err != nil {
		return err
	}
	return b.createEach(count, func(admin *client.Client, n int) error {
		pod := variedPod(n)
		status, err := json.Marshal(map[string]any{"status": pod.Status})
		if err == nil {
			_, err = post(ctx, admin, variedPods+"?fieldManager=kube-controller-manager", pod)
		}
		if err == nil {
			_, err = admin.Write(ctx, http.MethodPatch, variedPods+"/"+pod.Name+"/status?fieldManager=kubelet", status)
		}
		return err
	})
}

func (r *rowRun) writeVariedPod(ctx context.Context, number int) (string, error) {
	return annotate(ctx, r.writer, variedPods+"/"+variedPod(number).Name)
}
