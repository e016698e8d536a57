// Creating the fleet's objects and credentials.

package main

import (
	"context"
	"errors"
	"fmt"

	discoveryv1 "k8s.io/api/discovery/v1"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

const (
	membersPerNode = 3
	// mountsPerNode is the number of config maps, and of Secrets, that a kubelet watches all the time.
	mountsPerNode = 5
	fleetServices = 50
)

// fleetMember is a kubelet or an agent.
type fleetMember struct {
	connect func(client.Endpoint) *client.Client
	// paths has a collection for each informer.
	paths []string
	// firstInformer is the number of informers of the members before this one.
	firstInformer int
	// unwatched is set for a kubelet. It has the mounts of the pods that start on its node.
	unwatched mounts
}

func countWatches(members []fleetMember) int {
	last := members[len(members)-1]
	return last.firstInformer + len(last.paths)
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
	mounted, err := b.createMounts(ctx, nodes)
	if err != nil {
		return nil, err
	}
	network, errNetwork := b.createAgents(ctx, "network", nodes)
	logs, errLogs := b.createAgents(ctx, "logs", nodes)
	if err := errors.Join(errNetwork, errLogs); err != nil {
		return nil, err
	}
	var members []fleetMember
	for n := range nodes {
		kubelet, err := b.kubeletMember(mounted[n])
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

func (b *testbed) kubeletMember(m mounts) (fleetMember, error) {
	node := m.node
	certificate, err := b.Certificate(cluster.ClientCertificate{Name: "system:node:" + node, Groups: []string{"system:nodes"}})
	paths := append(nodePaths(node), "/apis/storage.k8s.io/v1/csidrivers", "/apis/node.k8s.io/v1/runtimeclasses")
	connect := func(endpoint client.Endpoint) *client.Client {
		return client.NewWithCertificate(endpoint, certificate, "", "weir-bench/kubelet")
	}
	watched, unwatched := m.split()
	return fleetMember{connect: connect, paths: append(paths, watched.paths()...), unwatched: unwatched}, err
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
