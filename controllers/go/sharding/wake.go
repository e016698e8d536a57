// Wakes: a member asks in its heartbeat that the others reconcile some of their objects again.
//
// The children of a deleted object stay in its slot. A successor, which has the same name and another uid, may wait for them to
// go, and usually belongs to another member.

package sharding

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

const (
	// recentAge is the age up to which objects are swept at once when a wake may have been lost. It outlasts the grace period of
	// most pods. Older objects are swept later, or each step of a rolling update would reconcile every object of the group.
	recentAge = 10 * time.Minute
	// maxWoken is shared among the heartbeats of a group's members. It takes 54 kB of the Lease, and allows 640 wakes a second.
	maxWoken = 3200
	// maxUnsent objects may wait for a heartbeat. With more, all slots are swept instead.
	maxUnsent = 50_000
)

// Wake names objects that should be reconciled again.
type Wake struct {
	// hashes has the hash of each woken object's uid.
	hashes map[uint64]bool
	// suspect has the slots whose objects may have missed a wake.
	suspect Slots
	// includesOld is never sent. The receiver decides when it sweeps the objects that are not recent.
	includesOld bool
}

// Has reports whether a child of the object's predecessor has changed or gone.
func (w Wake) Has(primary metav1.Object) bool { return w.hashes[hashOf(primary.GetUID())] }

// MayHave reports whether that may have happened unseen, as while the child's slot moved. Most such objects have no predecessor.
func (w Wake) MayHave(primary metav1.Object) bool {
	created := primary.GetCreationTimestamp()
	// A transform may have removed the time.
	return w.suspect.Has(SlotOf(primary.GetUID())) && (w.includesOld || created.IsZero() || time.Since(created.Time) < recentAge)
}

func (w Wake) isEmpty() bool { return len(w.hashes) == 0 && w.suspect.Len() == 0 }

func (w *Wake) addHash(hash uint64) {
	if w.hashes == nil {
		w.hashes = map[uint64]bool{}
	}
	w.hashes[hash] = true
}

func (w *Wake) add(other Wake) {
	w.suspect = w.suspect.union(other.suspect)
	for hash := range other.hashes {
		w.addHash(hash)
	}
}

// take removes and returns as much as the heartbeat of one of the members has room for.
func (w *Wake) take(members int) Wake {
	taken := Wake{suspect: w.suspect}
	w.suspect = Slots{}
	for hash := range w.hashes {
		if len(taken.hashes) > (maxWoken-1)/max(members, 1) {
			break
		}
		taken.addHash(hash)
		delete(w.hashes, hash)
	}
	return taken
}

// within keeps only the objects of these slots.
func (w Wake) within(slots Slots) Wake {
	kept := Wake{suspect: w.suspect.intersect(slots), includesOld: w.includesOld}
	for hash := range w.hashes {
		if slots.Has(slotOfHash(hash)) {
			kept.addHash(hash)
		}
	}
	return kept
}

// beat is the value of a heartbeat, such as "96", "97 1 0-127 af63dc4c8601ec8c" or "98 1".
type beat struct {
	// count differs in each patch that the member sends.
	count uint64
	// wakes is the number of the member's latest wake.
	wakes uint64
	wake  Wake
}

// none stands for an empty field.
const none = "-"

func (b beat) String() string {
	if b.wakes == 0 {
		return strconv.FormatUint(b.count, 10)
	} else if b.wake.isEmpty() {
		return fmt.Sprint(b.count, b.wakes)
	}
	var hashes []string
	for _, hash := range slices.Sorted(maps.Keys(b.wake.hashes)) {
		hashes = append(hashes, strconv.FormatUint(hash, 16))
	}
	return fmt.Sprintf("%d %d %s %s", b.count, b.wakes, cmp.Or(b.wake.suspect.String(), none), cmp.Or(strings.Join(hashes, ","), none))
}

// parseBeat ignores malformed fields, since any change of the text is a sign of life.
func parseBeat(text string) (b beat) {
	var fields [4]string
	copy(fields[:], strings.Fields(text))
	b.count, _ = strconv.ParseUint(fields[0], 10, 64)
	b.wakes, _ = strconv.ParseUint(fields[1], 10, 64)
	if b.wake.suspect.UnmarshalText([]byte(fields[2])) != nil {
		b.wake.suspect = Slots{}
	}
	for digits := range strings.SplitSeq(fields[3], ",") {
		if hash, err := strconv.ParseUint(digits, 16, 64); err == nil {
			b.wake.addHash(hash)
		}
	}
	return b
}

// wakeBetween returns the wake that a member has sent between two heartbeats that were read.
func wakeBetween(last, current string) Wake {
	if last == current {
		return Wake{}
	}
	b := parseBeat(current)
	seen := parseBeat(last).wakes
	if !b.wake.isEmpty() {
		seen++
	}
	if b.wakes > seen {
		b.wake.suspect = allSlots
	}
	return b.wake
}

// Wake asks the member that owns the object with this uid to reconcile it again. The request goes out with the next heartbeat,
// within about five seconds. Call it for an object with the name of a deleted one, when a child of the deleted object goes.
func (m *Member) Wake(uid types.UID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.unsentWake.hashes) < maxUnsent {
		m.unsentWake.addHash(hashOf(uid))
	} else {
		m.unsentWake.suspect = allSlots
	}
}

// OnWake calls enqueue with the wakes of all members. The function should enqueue each cached primary object that the wake has
// or may have, and must not block.
func (m *Member) OnWake(enqueue func(Wake)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.onWake = append(m.onWake, enqueue)
}

// advanceBeat repeats the wake of a failed patch unchanged. That patch may have been applied and read, and a member that has seen
// a wake's number does not sweep for it. Objects that were added under that number could thus be lost.
func (l *loop) advanceBeat() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.beat.count++
	if l.beat.wake.isEmpty() && !l.unsentWake.isEmpty() {
		l.beat.wakes++
		l.beat.wake = l.unsentWake.take(l.table.count())
	}
}

// wakeAfterOpening makes up for the children's events that reached no member while the opened slots moved. The caller holds the lock.
func (m *Member) wakeAfterOpening(opened Slots) {
	for cache := range m.caches {
		if !cache.isPrimary && opened.Len() > 0 {
			m.unsentWake.add(Wake{suspect: allSlots.minus(opened)})
		}
	}
}

// receiveWakes must come before the Lease is observed.
func (m *Member) receiveWakes(l *lease) {
	m.mu.Lock()
	var all Wake
	for name := range l.Members {
		all.add(wakeBetween(m.state.seen.heartbeats[name].value, l.annotations[heartbeatPrefix+name]))
	}
	all.suspect, all.includesOld = m.sweeps.next(all.suspect.intersect(m.open), m.now(), m.state.times)
	// The objects of any other slot are enqueued when it opens.
	all = all.within(m.open)
	callbacks := slices.Clone(m.onWake)
	m.mu.Unlock()
	if !all.isEmpty() {
		for _, notify := range callbacks {
			notify(all)
		}
	}
}
