// The EndpointSlices of the fan-out row, and kube-proxy's request for them.

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"weir.dev/tests/real/internal/client"
)

const (
	slicesName    = "endpointslices.discovery.k8s.io"
	allSlices     = "/apis/discovery.k8s.io/v1/endpointslices"
	writtenSlices = "/apis/discovery.k8s.io/v1/namespaces/kube-public/endpointslices"
	// kubeProxySelector leaves out headless Services, and those of another proxy.
	kubeProxySelector = "labelSelector=%21service.kubernetes.io%2Fheadless%2C%21service.kubernetes.io%2Fservice-proxy-name"
	sliceCount        = 50
	endpointsPerSlice = 10
	// sentMark precedes the time at which a write was sent, in nanoseconds and followed by a newline.
	sentMark = "sent at "
)

func sliceName(number int) string { return fmt.Sprint("service-", number) }

// endpointSlice returns the next version of a slice, in which one endpoint is new.
func endpointSlice(number int) discoveryv1.EndpointSlice {
	slice := discoveryv1.EndpointSlice{
		ObjectMeta:  named(sliceName(number)),
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: new("http"), Port: new(int32(8080))}},
	}
	slice.Labels = map[string]string{discoveryv1.LabelServiceName: slice.Name, discoveryv1.LabelManagedBy: "bench.weir.test"}
	slice.Annotations = map[string]string{"bench.weir.test/sent": fmt.Sprint(sentMark, time.Now().UnixNano(), "\n")}
	for n := range endpointsPerSlice {
		own := newTexts(number*endpointsPerSlice+n, 4)
		if n == 0 {
			own = newTexts(rand.Int(), 4)
		}
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses:  []string{fmt.Sprintf("198.18.%d.%d", own.IntN(256), 1+own.IntN(250))},
			Conditions: discoveryv1.EndpointConditions{Ready: new(true), Serving: new(true), Terminating: new(false)},
			NodeName:   new(fmt.Sprint("node-", own.IntN(fanOutNodes))),
			Zone:       new(fmt.Sprint("zone-", own.IntN(3))),
			TargetRef: &corev1.ObjectReference{
				Kind: "Pod", Namespace: "kube-public", Name: slice.Name + "-" + own.hex(5), UID: types.UID(own.hex(36)),
			},
		})
	}
	return slice
}

func (b *testbed) createEndpointSlices(ctx context.Context) error {
	return b.createEach(sliceCount, func(admin *client.Client, n int) error {
		_, err := post(ctx, admin, writtenSlices, endpointSlice(n))
		return err
	})
}
