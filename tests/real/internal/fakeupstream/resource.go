// Package fakeupstream is an upstream for loads that kube-apiserver cannot take on one machine. Its objects are computed from
// their revision, and not stored.
package fakeupstream

import (
	"context"
	"sync"
	"time"

	"weir.dev/tests/real/internal/wait"
)

const (
	// Namespace has all objects.
	Namespace = "generated"
	// NameFormat sorts as the objects' numbers do.
	NameFormat = "object-%08d"
)

// Encoder appends the JSON fields of an object at a revision, without its kind and the braces around them.
type Encoder func(text []byte, object, revision int, isMetadataOnly bool) []byte

// Resource is a history in which revision r writes object (r-1) mod Count. The first Count revisions create the objects.
type Resource struct {
	// Name is the plural, in the core group.
	Name  string
	Kind  string
	Count int

	encode Encoder

	mu       sync.Mutex
	revision int
	// oldest is the lowest revision from which a watch can start.
	oldest   int
	advanced chan struct{} // closed and replaced when revision moves
}

// NewResource returns a resource whose objects have been created.
func NewResource(name, kind string, count int, encode Encoder) *Resource {
	return &Resource{Name: name, Kind: kind, Count: count, encode: encode, revision: count, advanced: make(chan struct{})}
}

// lastWrite returns the revision of an object in the snapshot at a revision.
func (g *Resource) lastWrite(object, at int) int { return at - (at-1-object)%g.Count }

// current returns the newest revision, and a channel that is closed when there is a newer one.
func (g *Resource) current() (int, <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.revision, g.advanced
}

// Revision returns the newest revision.
func (g *Resource) Revision() int {
	revision, _ := g.current()
	return revision
}

// Write changes the next object.
func (g *Resource) Write() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.revision++
	close(g.advanced)
	g.advanced = make(chan struct{})
}

// Restart changes the next object, and forgets all events, like an apiserver that restarts. Open watches get 410.
func (g *Resource) Restart() {
	g.mu.Lock()
	g.oldest = g.revision + 1
	g.mu.Unlock()
	g.Write()
}

func (g *Resource) isExpired(revision int) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return revision < g.oldest
}

// Update makes count writes, at a rate a second.
func (g *Resource) Update(ctx context.Context, count, rate int) error {
	start := time.Now()
	for n := range count {
		wait.Sleep(ctx, time.Until(start.Add(time.Duration(n)*time.Second/time.Duration(rate))))
		if ctx.Err() != nil {
			return ctx.Err()
		}
		g.Write()
	}
	return nil
}
