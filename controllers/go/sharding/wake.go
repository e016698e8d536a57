// Wakes: a member asks in its heartbeat that the others reconcile some of their objects again.
//
// The children of a deleted object stay in its slot. A successor, which has the same name and another uid, may wait for them to
// go, and usually belongs to another member.

package sharding

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// recentAge is the age up to which objects are woken when a wake may have been lost. It outlasts the grace period of most pods.
// Without a bound, each step of a rolling update would reconcile every object of the group.
const recentAge = 10 * time.Minute

// Wake names objects that should be reconciled again. It has a fixed size, and so may name more objects than it is meant for.
type Wake struct {
	slots Slots
	// since is the earliest creation time, in Unix seconds.
	since int64
}

// Has reports whether the wake names the object.
func (w Wake) Has(primary metav1.Object) bool {
	created := primary.GetCreationTimestamp()
	// A transform may have removed the time.
	return w.slots.Has(SlotOf(primary.GetUID())) && (created.IsZero() || created.Unix() >= w.since)
}

func (w Wake) isEmpty() bool { return w.slots.Len() == 0 }

func (w Wake) union(other Wake) Wake {
	if w.isEmpty() {
		return other
	} else if other.isEmpty() {
		return w
	}
	return Wake{w.slots.union(other.slots), min(w.since, other.since)}
}

func recentWake(slots Slots, now time.Time) Wake { return Wake{slots, now.Add(-recentAge).Unix()} }

// beat is the value of a heartbeat: "96", or with a wake "96 3,140 1767225600".
type beat struct {
	count uint64
	wake  Wake
}

func (b beat) String() string {
	if b.wake.isEmpty() {
		return strconv.FormatUint(b.count, 10)
	}
	return fmt.Sprintf("%d %v %d", b.count, b.wake.slots, b.wake.since)
}

// parseBeat ignores what it cannot read, since any change of the text is a sign of life.
func parseBeat(text string) (b beat) {
	fields := strings.Fields(text)
	if len(fields) > 0 {
		b.count, _ = strconv.ParseUint(fields[0], 10, 64)
	}
	var slots Slots
	if len(fields) >= 3 && slots.UnmarshalText([]byte(fields[1])) == nil {
		if since, err := strconv.ParseInt(fields[2], 10, 64); err == nil {
			b.wake = Wake{slots, since}
		}
	}
	return b
}

// wakeBetween returns what a member has asked for since its last heartbeat that was read.
func wakeBetween(last, current string, now time.Time) Wake {
	if last == current {
		return Wake{}
	}
	b := parseBeat(current)
	if b.count > parseBeat(last).count+1 {
		// A heartbeat that was not read may have had a wake.
		return b.wake.union(recentWake(allSlots, now))
	}
	return b.wake
}

// Wake asks the member that owns the object to reconcile it again. The request goes out with the next heartbeat, within about
// five seconds. Call it for an object with the name of a deleted one, when a child of the deleted object changes or goes.
func (m *Member) Wake(primary metav1.Object) {
	m.addWake(Wake{Slots{}.with(SlotOf(primary.GetUID())), primary.GetCreationTimestamp().Unix()})
}

// OnWake calls enqueue with the wakes of all members. The function should enqueue each cached primary object that the wake has,
// and must not block.
//
// No member sees a child go while the child's slot moves. So if the group has an [Owned] kind, a member that opens slots wakes
// the objects of all other slots that are up to ten minutes old.
func (m *Member) OnWake(enqueue func(Wake)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.onWake = append(m.onWake, enqueue)
}

func (m *Member) addWake(w Wake) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unsentWake = m.unsentWake.union(w)
}

func (m *Member) takeWake() (w Wake) {
	m.mu.Lock()
	defer m.mu.Unlock()
	w, m.unsentWake = m.unsentWake, Wake{}
	return w
}

// wakeAfterOpening makes up for the events that nobody has seen in the opened slots. The caller holds the lock.
func (m *Member) wakeAfterOpening(opened Slots) {
	for cache := range m.caches {
		if !cache.isPrimary && opened.Len() > 0 {
			m.unsentWake = m.unsentWake.union(recentWake(allSlots.minus(opened), time.Now()))
			return
		}
	}
}

// receiveWakes must come before the Lease is observed.
func (m *Member) receiveWakes(l *lease) {
	m.mu.Lock()
	var all Wake
	for name := range l.Members {
		all = all.union(wakeBetween(m.state.seen.heartbeats[name].value, l.annotations[heartbeatPrefix+name], time.Now()))
	}
	// The objects of any other slot are enqueued when it opens.
	all.slots = all.slots.intersect(m.open)
	callbacks := slices.Clone(m.onWake)
	m.mu.Unlock()
	if !all.isEmpty() {
		for _, notify := range callbacks {
			notify(all)
		}
	}
}
