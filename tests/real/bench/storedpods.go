// Varied pods that are written straight to etcd, which is many times faster than through the apiserver.

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	etcd "go.etcd.io/etcd/client/v3"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"weir.dev/tests/real/internal/cluster"
)

type storedPods struct {
	etcd *etcd.Client
	// models has one pod of each workload, with the apiserver's defaults and managed fields.
	models []corev1.Pod
	// jsonBytes is their mean size.
	jsonBytes    int
	count, nodes int
}

// storePods fills the cluster with count pods, spread evenly over the nodes. The caller closes the client of etcd.
func (b *testbed) storePods(ctx context.Context, count, nodes int) (*storedPods, error) {
	if err := b.createSomeVariedPods(ctx, variedWorkloads); err != nil {
		return nil, err
	}
	admin := newClient(b.upstream.endpoint, cluster.AdminToken)
	defer admin.Close()
	s := &storedPods{models: make([]corev1.Pod, variedWorkloads), count: count, nodes: nodes}
	for n := range s.models {
		response, err := admin.Write(ctx, http.MethodGet, variedPods+"/"+variedPod(n).Name, nil)
		if err == nil {
			err = json.Unmarshal(response.Body, &s.models[n])
		}
		if err != nil {
			return nil, err
		}
		s.jsonBytes += len(response.Body)
	}
	s.jsonBytes /= len(s.models)
	var err error
	if s.etcd, err = etcd.New(etcd.Config{Endpoints: []string{b.EtcdURL()}}); err != nil {
		return nil, err
	}
	if _, err := s.etcd.Delete(ctx, "/registry/pods/", etcd.WithPrefix()); err != nil {
		return nil, err
	}
	return s, inParallel(count, 64, func(n int) error { return s.write(ctx, n) })
}

// write stores a pod, or a new version of it.
func (s *storedPods) write(ctx context.Context, number int) error {
	pod, own := s.models[number%variedWorkloads], variedPod(number)
	pod.Name, pod.Status, pod.ResourceVersion = fmt.Sprint(own.Name, "-", number), own.Status, ""
	pod.UID = types.UID(newTexts(number, 3).hex(36))
	pod.Spec.NodeName = fmt.Sprint("node-", number*s.nodes/s.count)
	raw, err := pod.Marshal()
	if err != nil {
		return err
	}
	value, err := (&runtime.Unknown{TypeMeta: runtime.TypeMeta{APIVersion: "v1", Kind: "Pod"}, Raw: raw}).Marshal()
	if err == nil {
		_, err = s.etcd.Put(ctx, "/registry/pods/"+variedNamespace+"/"+pod.Name, "k8s\x00"+string(value))
	}
	return err
}
