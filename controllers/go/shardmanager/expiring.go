// A map whose entries expire. apimachinery's cache.Expiring holds memory for each Set until that expires, which is too much for
// keys that are set at every event.

package shardmanager

import (
	"maps"
	"sync"
	"time"

	"k8s.io/utils/clock"
)

// pruneInterval is the least time between two removals of the expired entries. Only a write removes them.
const pruneInterval = time.Minute

// expiring only ever extends the life of an entry.
type expiring[K comparable, V any] struct {
	clock    clock.Clock
	mu       sync.Mutex
	entries  map[K]expiringEntry[V]
	prunedAt time.Time
}

type expiringEntry[V any] struct {
	value  V
	expiry time.Time
}

func newExpiring[K comparable, V any](clock clock.Clock) *expiring[K, V] {
	return &expiring[K, V]{clock: clock, entries: map[K]expiringEntry[V]{}}
}

func (e *expiring[K, V]) get(key K) (_ V, exists bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	entry, exists := e.live(key, e.clock.Now())
	return entry.value, exists
}

// live returns a zero entry for a key that has expired. The caller holds the lock.
func (e *expiring[K, V]) live(key K, now time.Time) (_ expiringEntry[V], exists bool) {
	if entry := e.entries[key]; entry.expiry.After(now) {
		return entry, true
	}
	return expiringEntry[V]{}, false
}

// set keeps the value for at least life.
func (e *expiring[K, V]) set(key K, value V, life time.Duration) {
	e.change(key, life, func(V, bool) V { return value })
}

// change replaces the value with the result of edit, and keeps it for at least life.
func (e *expiring[K, V]) change(key K, life time.Duration, edit func(old V, exists bool) V) {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := e.clock.Now()
	if now.Sub(e.prunedAt) >= pruneInterval {
		maps.DeleteFunc(e.entries, func(_ K, entry expiringEntry[V]) bool { return !entry.expiry.After(now) })
		e.prunedAt = now
	}
	entry, exists := e.live(key, now)
	entry.value = edit(entry.value, exists)
	if end := now.Add(life); end.After(entry.expiry) {
		entry.expiry = end
	}
	e.entries[key] = entry
}

func (e *expiring[K, V]) delete(key K) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.entries, key)
}
