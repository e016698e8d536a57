// A map whose entries expire, and in which setting the same value again and again takes little memory.

package shardmanager

import (
	"sync"
	"time"

	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/utils/clock"
)

// expiryStep is added to a life that has to be extended, so that an unchanged entry is set at most once in this time.
// [utilcache.Expiring] holds memory for each Set until that expires.
const expiryStep = time.Minute

// expiring only ever extends the life of an entry.
type expiring[K, V comparable] struct {
	clock   clock.Clock
	mu      sync.Mutex // makes a change atomic
	entries *utilcache.Expiring
}

type expiringEntry[V comparable] struct {
	value  V
	expiry time.Time
}

func newExpiring[K, V comparable](clock clock.Clock) *expiring[K, V] {
	return &expiring[K, V]{clock: clock, entries: utilcache.NewExpiringWithClock(clock)}
}

func (e *expiring[K, V]) get(key K) (_ V, exists bool) {
	entry, exists := e.entry(key)
	return entry.value, exists
}

func (e *expiring[K, V]) entry(key K) (_ expiringEntry[V], exists bool) {
	found, _ := e.entries.Get(key)
	entry, exists := found.(expiringEntry[V])
	return entry, exists
}

// set keeps the value for at least life.
func (e *expiring[K, V]) set(key K, value V, life time.Duration) {
	e.change(key, life, func(V, bool) V { return value })
}

// change replaces the value with the result of edit, and keeps it for at least life.
func (e *expiring[K, V]) change(key K, life time.Duration, edit func(old V, exists bool) V) {
	e.mu.Lock()
	defer e.mu.Unlock()
	old, exists := e.entry(key)
	entry := expiringEntry[V]{value: edit(old.value, exists), expiry: old.expiry}
	now := e.clock.Now()
	if end := now.Add(life); entry.expiry.Before(end) {
		entry.expiry = end.Add(expiryStep)
	}
	if entry != old {
		e.entries.Set(key, entry, entry.expiry.Sub(now))
	}
}

func (e *expiring[K, V]) delete(key K) { e.entries.Delete(key) }
