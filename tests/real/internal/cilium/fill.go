// Creating and changing the made-up objects.

package cilium

import (
	"context"
	"net/http"

	"golang.org/x/sync/errgroup"
)

// Shape is the number of objects of each kind.
type Shape struct {
	// A node has a Node and a CiliumNode, a Service has an EndpointSlice, and a policy is both a CiliumNetworkPolicy and a
	// NetworkPolicy.
	Nodes, Identities, Endpoints, Services, Policies int
}

// PolicyPort is the port that the policies of Fill open.
const PolicyPort = 8080

// writers is the number of Fill's requests in flight.
const writers = 8

// Fill creates the objects that the shape has beyond those of earlier calls. The first call also creates their namespaces.
func (i *Installation) Fill(ctx context.Context, shape Shape) error {
	had := i.currentShape()
	shape = Shape{
		max(had.Nodes, shape.Nodes), max(had.Identities, shape.Identities), max(had.Endpoints, shape.Endpoints),
		max(had.Services, shape.Services), max(had.Policies, shape.Policies),
	}
	hadTeams := teams
	if had == (Shape{}) {
		hadTeams = 0
	}
	for _, kind := range []struct {
		from, to int
		object   func(int) Object
	}{
		{hadTeams, teams, team},
		{had.Nodes, shape.Nodes, node},
		{had.Nodes, shape.Nodes, CiliumNode},
		{had.Identities, shape.Identities, Identity},
		{had.Endpoints, shape.Endpoints, shape.Endpoint},
		{had.Services, shape.Services, Service},
		{had.Services, shape.Services, func(n int) Object { return shape.Slice(n, 0) }},
		{had.Policies, shape.Policies, func(n int) Object { return CiliumPolicy(n, PolicyPort) }},
		{had.Policies, shape.Policies, func(n int) Object { return NetworkPolicy(n, PolicyPort) }},
	} {
		group, ctx := errgroup.WithContext(ctx)
		group.SetLimit(writers)
		for n := kind.from; n < kind.to; n++ {
			group.Go(func() error { return i.Create(ctx, kind.object(n)) })
		}
		if err := group.Wait(); err != nil {
			return err
		}
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.shape = shape
	return nil
}

func (i *Installation) currentShape() Shape {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.shape
}

// Create creates the object unless it exists.
func (i *Installation) Create(ctx context.Context, o Object) error {
	return i.create(ctx, o.Collection, o.Body)
}

// Patch merges the object into the existing one.
func (i *Installation) Patch(ctx context.Context, o Object) error {
	_, err := i.write(ctx, http.MethodPatch, o.Path(), o.Body)
	return err
}

// Delete deletes the object, which must exist.
func (i *Installation) Delete(ctx context.Context, o Object) error {
	_, err := i.admin.Write(ctx, http.MethodDelete, o.Path(), nil)
	return err
}

// CreateEndpoint creates CiliumEndpoint n, and fails if it exists. Fill must have run.
func (i *Installation) CreateEndpoint(ctx context.Context, n int) error {
	endpoint := i.currentShape().Endpoint(n)
	_, err := i.write(ctx, http.MethodPost, endpoint.Collection, endpoint.Body)
	return err
}

// DeleteEndpoint deletes CiliumEndpoint n.
func (i *Installation) DeleteEndpoint(ctx context.Context, n int) error {
	return i.Delete(ctx, i.currentShape().Endpoint(n))
}

// ChangeSlice gives a Service's EndpointSlice the Backends of a turn. That changes nothing if the slice has them already.
func (i *Installation) ChangeSlice(ctx context.Context, service, turn int) error {
	return i.Patch(ctx, i.currentShape().Slice(service, turn))
}
