// Keeps the uids of deleted objects for as long as a controller may ask for them.
//
// An object that is deleted in an open slot gets a tombstone. So does a child's controlling owner, if that
// owner is of a primary kind and is not cached, because the owner may have been deleted before this member
// had the slot. A tombstone lasts for tombstoneLife after the last event, failed get or call of the
// reconciler, plus that call's RequeueAfter.

package shardmanager

import (
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/clock"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// tombstoneLife outlasts a queue's longest default backoff, 1000 s. It counts from the last event or call, and bounds the
// tombstones: ten deletions a second keep about 12,000. A later request goes to the slot of the name.
const tombstoneLife = 20 * time.Minute

// tombstones has the uid of each primary object that may have been deleted. All controllers of the kind share them.
type tombstones struct {
	// uids has an empty uid once the name has a successor.
	uids *expiring[client.ObjectKey, types.UID]
}

func newTombstones(clock clock.Clock) *tombstones {
	return &tombstones{uids: newExpiring[client.ObjectKey, types.UID](clock)}
}

// uid returns an empty uid if the name has no tombstone.
func (t *tombstones) uid(key client.ObjectKey) types.UID {
	uid, _ := t.uids.get(key)
	return uid
}

func (t *tombstones) add(key client.ObjectKey, uid types.UID) { t.uids.set(key, uid, tombstoneLife) }

// renew keeps the tombstone for a request that returns after the delay. The uid counts only if the tombstone has expired: the
// name may have had a successor meanwhile.
func (t *tombstones) renew(key client.ObjectKey, uid types.UID, delay time.Duration) {
	t.uids.change(key, tombstoneLife+max(delay, 0), func(buried types.UID, exists bool) types.UID {
		if exists {
			return buried
		}
		return uid
	})
}

// supersede ends the tombstone of this uid, since the deletion of its successor may concern another member. An empty entry
// stays, or a call that still runs would bring the tombstone back.
func (t *tombstones) supersede(key client.ObjectKey, uid types.UID) {
	t.uids.change(key, tombstoneLife, func(buried types.UID, _ bool) types.UID {
		if buried == uid {
			return ""
		}
		return buried
	})
}
