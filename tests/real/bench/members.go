// Creating the fleet's objects and credentials.

package main

import (
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

const (
	membersPerNode    = 3
	configMapsPerNode = 10
	fleetServices     = 50
	// fleetNamespaces is the number of namespaces that hold the config maps.
	fleetNamespaces = 20
)

// fleetMember is a kubelet or an agent.
type fleetMember struct {
	connect func(client.Endpoint) *client.Client
	// paths has a collection for each informer.
	paths []string
	// firstInformer is the number of informers of the members before this one.
	firstInformer int
}

// fillForFleet adds pods up to tablePods. The new ones are spread over all nodes of the fleet.
func (b *offloadTestbed) fillForFleet(ctx context.Context) error {
	if b.filledForFleet {
		return nil
	}
	b.filledForFleet = true
	return b.fill(ctx, "pods", scale(b.settings, tablePods), "--nodes", scale(b.settings, fleetNodes))
}

// createFleet returns the members in the order of their nodes.
func (b *offloadTestbed) createFleet(ctx context.Context, nodes []string) ([]fleetMember, error) {
	err := errors.Join(
		b.fillForFleet(ctx),
		b.fill(ctx, "nodes", len(nodes), "--size", 3_000),
		b.fill(ctx, "services", fleetServices, "--size", 1_000),
		b.fill(ctx, "csidrivers,runtimeclasses", 3, "--size", 1_000),
		b.createEndpointSlices(ctx))
	if err != nil {
		return nil, err
	}
	mounted, err := b.mountConfigMaps(ctx, nodes)
	if err != nil {
		return nil, err
	}
	network, errNetwork := b.createAgents(ctx, "network", nodes)
	logs, errLogs := b.createAgents(ctx, "logs", nodes)
	if err := errors.Join(errNetwork, errLogs); err != nil {
		return nil, err
	}
	var members []fleetMember
	for n, node := range nodes {
		kubelet, err := b.kubeletMember(node, mounted[n])
		if err != nil {
			return nil, err
		}
		members = append(members, kubelet, agentMember(network[n]), agentMember(logs[n]))
	}
	for n := 1; n < len(members); n++ {
		members[n].firstInformer = members[n-1].firstInformer + len(members[n-1].paths)
	}
	return members, nil
}

// nodePaths returns the collections that every member on a node watches.
func nodePaths(node string) []string {
	return []string{podsOfNode(node), "/api/v1/nodes?fieldSelector=metadata.name%3D" + node, "/api/v1/services"}
}

func (b *testbed) kubeletMember(node string, configMaps []string) (fleetMember, error) {
	certificate, err := b.Certificate(cluster.ClientCertificate{Name: "system:node:" + node, Groups: []string{"system:nodes"}})
	paths := append(nodePaths(node), "/apis/storage.k8s.io/v1/csidrivers", "/apis/node.k8s.io/v1/runtimeclasses")
	connect := func(endpoint client.Endpoint) *client.Client {
		return client.NewWithCertificate(endpoint, certificate, "", "weir-bench/kubelet")
	}
	return fleetMember{connect: connect, paths: append(paths, configMaps...)}, err
}

func agentMember(a agent) fleetMember {
	return fleetMember{
		connect: func(endpoint client.Endpoint) *client.Client { return newClient(endpoint, a.token) },
		paths:   append(nodePaths(a.node), "/apis/discovery.k8s.io/v1/endpointslices", "/api/v1/namespaces"),
	}
}

func (b *testbed) createEndpointSlices(ctx context.Context) error {
	return b.createEach(fleetServices, func(admin *client.Client, n int) error {
		slice := discoveryv1.EndpointSlice{ObjectMeta: named(fmt.Sprint("slice-", n)), AddressType: discoveryv1.AddressTypeIPv4}
		for host := range 10 {
			slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{fmt.Sprintf("10.1.%d.%d", n, host+1)}})
		}
		_, err := post(ctx, admin, "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", slice)
		return err
	})
}

// mountConfigMaps creates two config maps for each node, and on each node a pod that mounts configMapsPerNode of
// them, which lets its kubelet read them. It returns each node's collections, one for each config map.
func (b *testbed) mountConfigMaps(ctx context.Context, nodes []string) ([][]string, error) {
	count := max(2*len(nodes), fleetNamespaces*configMapsPerNode)
	if err := b.fill(ctx, "configmaps", count, "--size", 1_000, "--namespaces", fleetNamespaces); err != nil {
		return nil, err
	}
	configMaps, err := b.list(ctx, "configmaps")
	if err != nil {
		return nil, err
	}
	names := map[string][]string{}
	for _, object := range configMaps {
		names[object.Metadata.Namespace] = append(names[object.Metadata.Namespace], object.Metadata.Name)
	}
	paths := make([][]string, len(nodes))
	return paths, b.createEach(len(nodes), func(admin *client.Client, n int) error {
		namespace := fmt.Sprintf("%s%04d", namespacePrefix, n%fleetNamespaces)
		available := names[namespace]
		if len(available) < configMapsPerNode {
			return fmt.Errorf("%s has only %d config maps", namespace, len(available))
		}
		pod := newPod(fmt.Sprint("mounts-", n), nodes[n])
		for k := range configMapsPerNode {
			name := available[(n/fleetNamespaces*configMapsPerNode+k)%len(available)]
			source := corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: name}}
			pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{ConfigMap: &source}})
			paths[n] = append(paths[n], "/api/v1/namespaces/"+namespace+"/configmaps?fieldSelector=metadata.name%3D"+name)
		}
		_, err := post(ctx, admin, "/api/v1/namespaces/"+namespace+"/pods", pod)
		return err
	})
}
