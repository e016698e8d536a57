// Package fakeevents makes Events like a kubelet's, for tests and benchmarks.
package fakeevents

import (
	"context"
	"errors"
	"fmt"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/uuid"

	"weir.dev/tests/real/internal/cluster"
)

// New returns an Event of a pod. The serial number tells it from the pod's other Events.
func New(namespace, pod string, serial int) *corev1.Event {
	now := metav1.Now()
	return &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: fmt.Sprintf("%s.%016x", pod, serial)},
		InvolvedObject: corev1.ObjectReference{
			APIVersion: "v1", Kind: "Pod", Namespace: namespace, Name: pod, UID: types.UID(fmt.Sprintf("%036s", pod)),
			ResourceVersion: "7", FieldPath: "spec.containers{main}",
		},
		Type: corev1.EventTypeNormal, Reason: "Pulled", Message: fmt.Sprintf(`Container image "weir.test/jobs/%s:1" already present on machine`, pod),
		Source: corev1.EventSource{Component: "kubelet", Host: "node-0"}, ReportingController: "kubelet", ReportingInstance: "node-0",
		Count: 1, FirstTimestamp: now, LastTimestamp: now,
	}
}

// Path is the collection of a namespace in the core group.
func Path(namespace string) string { return "/api/v1/namespaces/" + namespace + "/events" }

// OfPod is the path with which job runners list a pod's Events. It ends in the field selector.
func OfPod(namespace, pod string) string {
	return Path(namespace) + "?fieldSelector=involvedObject.name%3D" + pod
}

// kubeletFields are the managed fields that the apiserver gives an Event of New.
const kubeletFields = `{"f:count":{},"f:firstTimestamp":{},"f:involvedObject":{},"f:lastTimestamp":{},"f:message":{},"f:reason":{},` +
	`"f:reportingComponent":{},"f:reportingInstance":{},"f:source":{"f:component":{},"f:host":{}},"f:type":{}}`

// Store writes Events straight to etcd, which is many times faster than through the apiserver. Each gets a revision of its own.
type Store struct {
	etcd  *etcd.Client
	lease etcd.LeaseID
}

// OpenStore connects to the cluster's etcd. The caller closes the store.
func OpenStore(ctx context.Context, c *cluster.Cluster) (*Store, error) {
	connection, err := etcd.New(etcd.Config{Endpoints: []string{c.EtcdURL()}})
	if err != nil {
		return nil, err
	}
	const longerThanAnyRun = 24 * time.Hour
	lease, err := connection.Grant(ctx, int64(longerThanAnyRun.Seconds()))
	if err != nil {
		return nil, errors.Join(err, connection.Close())
	}
	return &Store{connection, lease.ID}, nil
}

// Close leaves the Events in etcd.
func (s *Store) Close() { s.etcd.Close() }

// Put stores an Event as the apiserver would.
func (s *Store) Put(ctx context.Context, event *corev1.Event) error {
	event.UID, event.CreationTimestamp = uuid.NewUUID(), event.FirstTimestamp
	event.ManagedFields = []metav1.ManagedFieldsEntry{{
		Manager: "kubelet", Operation: metav1.ManagedFieldsOperationUpdate, APIVersion: "v1", Time: &event.FirstTimestamp,
		FieldsType: "FieldsV1", FieldsV1: metav1.NewFieldsV1(kubeletFields),
	}}
	raw, err := event.Marshal()
	if err != nil {
		return err
	}
	value, err := (&runtime.Unknown{TypeMeta: runtime.TypeMeta{APIVersion: "v1", Kind: "Event"}, Raw: raw}).Marshal()
	if err == nil {
		_, err = s.etcd.Put(ctx, prefixOf(event.Namespace)+event.Name, "k8s\x00"+string(value), etcd.WithLease(s.lease))
	}
	return err
}

// Fill stores the Event of each number below count, in no particular order.
func (s *Store) Fill(ctx context.Context, count int, numbered func(n int) *corev1.Event) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(64)
	for n := range count {
		group.Go(func() error { return s.Put(ctx, numbered(n)) })
	}
	return group.Wait()
}

// Clear deletes all Events of a namespace in one revision, which can be larger than any of an apiserver. No weir may be running.
func (s *Store) Clear(ctx context.Context, namespace string) error {
	_, err := s.etcd.Delete(ctx, prefixOf(namespace), etcd.WithPrefix())
	return err
}

// Expire ends the lease of the store's Events, as etcd does after their time to live. The store takes no further Events.
func (s *Store) Expire(ctx context.Context) error {
	_, err := s.etcd.Revoke(ctx, s.lease)
	return err
}

func prefixOf(namespace string) string { return "/registry/events/" + namespace + "/" }
