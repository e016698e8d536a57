// Keeps the uids of deleted objects for as long as a controller may ask for them.
//
// An object that is deleted in an open slot gets a tombstone. So does a child's controlling owner, if that
// owner is of a primary kind and is not cached, because the owner may have been deleted before this member
// had the slot. A tombstone lasts for tombstoneLife after the last event, failed get or call of the
// reconciler, plus that call's RequeueAfter.

package shardmanager

import (
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/utils/clock"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// tombstoneLife outlasts a queue's longest default backoff, 1000 s. It counts from the last event or call, and bounds the
// tombstones: ten deletions a second keep 12,000 of them. A later request goes to the slot of the name.
const tombstoneLife = 20 * time.Minute

// tombstones has the uid of each primary object that may have been deleted. All controllers of the kind share them, so a life
// is only ever extended.
type tombstones struct {
	clock   clock.Clock
	mu      sync.Mutex // makes a change atomic
	entries *utilcache.Expiring
}

type tombstone struct {
	uid    types.UID // empty once the name has a successor
	expiry time.Time
}

func newTombstones(clock clock.Clock) *tombstones {
	return &tombstones{clock: clock, entries: utilcache.NewExpiringWithClock(clock)}
}

// uid returns an empty uid if the name has no tombstone.
func (t *tombstones) uid(key client.ObjectKey) types.UID {
	found, _ := t.entries.Get(key)
	entry, _ := found.(tombstone)
	return entry.uid
}

func (t *tombstones) add(key client.ObjectKey, uid types.UID) {
	t.change(key, uid, 0, func(entry *tombstone) { entry.uid = uid })
}

// renew keeps the tombstone for a request that returns after the delay. The uid counts only if the tombstone has expired: the
// name may have had a successor meanwhile.
func (t *tombstones) renew(key client.ObjectKey, uid types.UID, delay time.Duration) {
	t.change(key, uid, delay, func(*tombstone) {})
}

// supersede ends the tombstone of this uid, since the deletion of its successor may concern another member. An empty entry
// stays, or a call that still runs would bring the tombstone back.
func (t *tombstones) supersede(key client.ObjectKey, uid types.UID) {
	t.change(key, uid, 0, func(entry *tombstone) {
		if entry.uid == uid {
			entry.uid = ""
		}
	})
}

// change edits the entry, or a new one with the uid, and keeps it for at least the delay and tombstoneLife.
func (t *tombstones) change(key client.ObjectKey, uid types.UID, delay time.Duration, edit func(*tombstone)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	entry := tombstone{uid: uid}
	if found, exists := t.entries.Get(key); exists {
		entry = found.(tombstone)
	}
	edit(&entry)
	now := t.clock.Now()
	life := max(entry.expiry.Sub(now), tombstoneLife+max(delay, 0))
	entry.expiry = now.Add(life)
	t.entries.Set(key, entry, life)
}
