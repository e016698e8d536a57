// The cluster's Services and EndpointSlices.

package kubemark

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/apimachinery/pkg/util/uuid"
)

func (c *Cluster) createAppServices(ctx context.Context) error {
	for n := range c.Apps {
		spec := corev1.ServiceSpec{Selector: selector(appName(n)).MatchLabels, Ports: []corev1.ServicePort{{Port: appPort}}}
		if err := create(ctx, c.Admin.CoreV1().Services(appNamespace(n)).Create, &corev1.Service{ObjectMeta: named(appName(n)), Spec: spec}); err != nil {
			return err
		}
	}
	return c.Await(ctx, "the apps' EndpointSlices", func() error {
		slices, err := c.AppSlices(ctx)
		if err == nil && len(slices) < c.Apps {
			err = fmt.Errorf("%d of %d exist", len(slices), c.Apps)
		}
		return err
	})
}

// AppSlices returns the EndpointSlices that the controller keeps for the apps.
func (c *Cluster) AppSlices(ctx context.Context) ([]discoveryv1.EndpointSlice, error) {
	options := metav1.ListOptions{LabelSelector: discoveryv1.LabelManagedBy + "=endpointslice-controller.k8s.io"}
	list, err := c.Admin.DiscoveryV1().EndpointSlices("").List(ctx, options)
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

// AddServices adds Services until there are so many with those of the apps. Each has an EndpointSlice of five endpoints, and no pods.
func (c *Cluster) AddServices(ctx context.Context, total int) error {
	var group errgroup.Group
	group.SetLimit(4)
	for ; c.Apps+c.services < total; c.services++ {
		number := c.services
		group.Go(func() error { return c.addService(ctx, number) })
	}
	return group.Wait()
}

func (c *Cluster) addService(ctx context.Context, number int) error {
	const namespace = metav1.NamespacePublic
	name := fmt.Sprint("service-", number)
	service := &corev1.Service{ObjectMeta: named(name), Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Name: "http", Port: appPort}}}}
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta: named(name), AddressType: discoveryv1.AddressTypeIPv4,
		Ports: []discoveryv1.EndpointPort{{Name: new("http"), Port: new(int32(appPort))}},
	}
	service.Labels, slice.Labels = selector(name).MatchLabels, map[string]string{"app": name, discoveryv1.LabelServiceName: name}
	for n := range 5 {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses:  []string{fmt.Sprintf("10.%d.%d.%d", 200+n, number/250, 1+number%250)},
			Conditions: discoveryv1.EndpointConditions{Ready: new(true), Serving: new(true), Terminating: new(false)},
			NodeName:   new(nodeName((number + n) % c.Nodes)),
			TargetRef:  &corev1.ObjectReference{Kind: "Pod", Namespace: namespace, Name: name + "-" + rand.String(16), UID: uuid.NewUUID()},
		})
	}
	return errors.Join(
		create(ctx, c.Admin.CoreV1().Services(namespace).Create, service),
		create(ctx, c.Admin.DiscoveryV1().EndpointSlices(namespace).Create, slice),
	)
}
