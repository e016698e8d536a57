// Remembers the names whose object another member has, so that a request for one does not cost a get each time.
//
// Every member maps each event of a kind that is not sharded, and one of them must find out whether the name has an object. Such
// a request is put off, and not dropped. If the object has been deleted meanwhile, its member has a tombstone and reconciles the
// name at once. Only if that slot has moved too does the name wait for the next get.

package shardmanager

import (
	"time"

	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/utils/clock"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// getInterval is the least time between two gets of one name. If 10,000 objects get events all the time, the group sends 33 gets
// a second, and remembers 10,000 names.
const getInterval = 5 * time.Minute

type elsewhere struct {
	clock clock.Clock
	// nextGets has a time.Time for each name.
	nextGets *utilcache.Expiring
}

func newElsewhere(clock clock.Clock) *elsewhere {
	return &elsewhere{clock: clock, nextGets: utilcache.NewExpiringWithClock(clock)}
}

func (e *elsewhere) add(key client.ObjectKey) {
	e.nextGets.Set(key, e.clock.Now().Add(getInterval), getInterval)
}

// untilNextGet is not positive if the server should be asked now.
func (e *elsewhere) untilNextGet(key client.ObjectKey) time.Duration {
	next, found := e.nextGets.Get(key)
	if !found {
		return 0
	}
	return next.(time.Time).Sub(e.clock.Now())
}
