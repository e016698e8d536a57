// Finds the caches that cannot work: before the member joins, and while it holds slots.

package sharding

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// progress is the state of one sharded cache.
type progress struct {
	kind      string
	isPrimary bool
	// try sends a small list and a watch.
	try func(context.Context) error

	epoch        uint64 // of the last list that the store has shown
	failure      error  // of the last list or watch, unless one has worked since
	failingSince time.Duration
}

// checkRights fails if the server forbids the list or the watch of a sharded kind. Other errors may pass by themselves.
func (m *Member) checkRights(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, m.state.times.timeout)
	defer cancel()
	m.mu.Lock()
	caches := slices.Collect(maps.Keys(m.caches))
	m.mu.Unlock()
	errs := make([]error, len(caches))
	var tries sync.WaitGroup
	for i, cache := range caches {
		if cache.try != nil {
			tries.Go(func() { errs[i] = cache.try(ctx) })
		}
	}
	tries.Wait()
	if i := slices.IndexFunc(errs, apierrors.IsForbidden); i >= 0 {
		return fmt.Errorf("sharding: cannot cache %s (%w); grant get, list and watch on it", caches[i].kind, errs[i])
	}
	return nil
}

func (s *source) try(ctx context.Context) error {
	page, err := s.server.ListWithContext(ctx, metav1.ListOptions{Limit: 1})
	if err != nil {
		return err
	}
	list, err := meta.ListAccessor(page)
	if err != nil {
		return err
	}
	w, err := s.server.WatchWithContext(ctx, metav1.ListOptions{ResourceVersion: list.GetResourceVersion()})
	if err == nil {
		w.Stop()
	}
	return err
}

// report records a failed list or watch, and gives the member up if they have failed for too long.
func (s *source) report(err error) {
	m, p := s.member, s.progress
	limit := m.state.times.syncLimit
	// An apiserver that is starting refuses requests too, but briefly.
	if apierrors.IsForbidden(err) || apierrors.IsUnauthorized(err) || apierrors.IsNotFound(err) {
		limit = m.state.times.expiry
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	// Only a widened informer sends requests without a slot. No object waits for it then, and the member must outlast an outage.
	if m.state.owned.Len() == 0 {
		p.failure = nil
		return
	}
	if p.failure == nil {
		p.failingSince = m.now()
	}
	p.failure = err
	if m.now()-p.failingSince >= limit && m.broken == nil {
		m.broken = fmt.Errorf("sharding: cannot list or watch %s for %v (%w); check that the server has that kind, "+
			"and that this program may list and watch it", p.kind, limit, err)
	}
}

func (s *source) reportSuccess() {
	s.member.mu.Lock()
	defer s.member.mu.Unlock()
	s.progress.failure = nil
}

// removeCache forgets the cache of a stopped informer. The caller holds the lock.
func (m *Member) removeCache(stopped *progress) {
	delete(m.caches, stopped)
	if stopped.isPrimary {
		m.stoppedPrimary = stopped.kind
	}
}

// cacheError names a cache that keeps the member from working. The caller holds the lock.
func (m *Member) cacheError() error {
	if m.broken != nil {
		return m.broken
	}
	hasPrimary := false
	for cache := range m.caches {
		hasPrimary = hasPrimary || cache.isPrimary
	}
	if m.stoppedPrimary != "" && !hasPrimary {
		return fmt.Errorf("sharding: the informer of %s has stopped; keep it running for as long as the member", m.stoppedPrimary)
	}
	limit := m.state.times.syncLimit
	for slot := range m.syncing().all() {
		for cache := range m.caches {
			if c := m.claims[slot]; cache.epoch < c.epoch && m.now()-c.at >= limit {
				return fmt.Errorf("sharding: the cache of %s did not sync within %v (last error: %v); check that its informer runs, "+
					"may list and watch, and keeps uid and resourceVersion in its transform", cache.kind, limit, cache.failure)
			}
		}
	}
	return nil
}
