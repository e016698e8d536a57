// Package whole lets package shardmanager widen a sharded informer to all objects of its kind.
package whole

import (
	"context"

	"k8s.io/client-go/tools/cache"
)

// Informer is implemented by the informers of package sharding.
type Informer interface {
	// Widen makes the store hold all objects from now on, and reports whether this was the first call.
	Widen() bool
	// IsWhole reports whether the store holds all objects.
	IsWhole() bool
	// AwaitWhole returns once the store holds all objects, the informer is told to stop, or the context ends.
	AwaitWhole(ctx context.Context)
	// CheckRights fails if the server forbids the list or the watch of any sharded kind.
	CheckRights(ctx context.Context) error
	// IsInPart reports whether an item of the store lies in the member's slots.
	IsInPart(item any) bool
}

// Handler also gets the events of some objects outside the member's part. Any other handler sees only the part, as if the
// informer had not been widened.
type Handler struct {
	cache.ResourceEventHandler
	Wants func(item any) bool
}

// ForAll returns a handler that gets every event.
func ForAll(events cache.ResourceEventHandler) Handler {
	return Handler{events, func(any) bool { return true }}
}
