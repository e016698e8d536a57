// A bounded set of the latest requests of a gate.

package shardmanager

import (
	"maps"
	"slices"
	"sync"

	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

// requestGeneration bounds a set. It keeps the latest 50,000 to 100,000 requests, which at about 100 bytes each is up to 10 MB,
// and forgets older ones.
const requestGeneration = 50_000

type requestSet struct {
	mu           sync.Mutex
	newer, older map[reconcile.Request]struct{}
}

func (s *requestSet) add(request reconcile.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.newer == nil || len(s.newer) >= requestGeneration {
		s.older = s.newer
		s.newer = map[reconcile.Request]struct{}{}
	}
	delete(s.older, request)
	s.newer[request] = struct{}{}
}

func (s *requestSet) remove(request reconcile.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.newer, request)
	delete(s.older, request)
}

func (s *requestSet) all() []reconcile.Request {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.AppendSeq(slices.Collect(maps.Keys(s.older)), maps.Keys(s.newer))
}
