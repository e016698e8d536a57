// A member's slots: syncing, open or draining, and the reconciles that run in them.

package sharding

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// Member is one replica's part in a group. [Join] creates it. Its methods may be called concurrently.
type Member struct {
	leases    leaseClient
	namespace string
	group     string
	created   time.Time
	exit      func(reason string)
	hasRun    atomic.Bool
	dropped   atomic.Uint64
	joinWait  joinWait

	mu      sync.Mutex
	state   state
	open    Slots
	running [slotCount]int
	claims  [slotCount]claim
	target  target
	caches  map[*progress]bool
	onOpen  []func(Slots)
	onWake  []func(Wake)
	table   members // as last read
	// unsentWake goes out with the next heartbeat.
	unsentWake Wake
	sweeps     sweeps
	// isReady outlasts a membership that the member has lost.
	isReady bool
	// hasEnded is set when Run returns.
	hasEnded bool
	// work is cancelled, and replaced, when the running reconciles must end.
	work       context.Context
	cancelWork context.CancelFunc
	// lifetime is the context of Run.
	lifetime context.Context
	// broken is the reason for which the member gives up.
	broken error
	// stoppedPrimary is the kind of the last primary informer that stopped.
	stoppedPrimary string
}

// claim is the moment at which the member learned that it owns a slot.
type claim struct {
	epoch uint64
	at    time.Duration
}

// target is the set of slots that the caches must hold. Each change of the owned slots starts a new epoch.
type target struct {
	slots Slots
	epoch uint64
	// lastClaim is the last epoch that has brought a slot.
	lastClaim uint64
	// current is cancelled when the next epoch starts.
	current context.Context
	end     context.CancelFunc
	// isWhole is set in the target of a widened informer, which holds all other slots too.
	isWhole bool
}

func (t target) isSame(other target) bool {
	return t.epoch == other.epoch && t.isWhole == other.isWhole
}

// covers is true if a list for t will do for the later target. A widened informer lists for each slot that comes, since only a
// list is sure to have the last owner's writes.
func (t target) covers(later target) bool {
	return t.isSame(later) || t.isWhole && t.epoch >= later.lastClaim
}

func (t target) held() Slots {
	if t.isWhole {
		return allSlots
	}
	return t.slots
}

func newTarget(slots Slots, epoch uint64) target {
	current, end := context.WithCancel(context.Background())
	return target{slots: slots, epoch: epoch, current: current, end: end}
}

func newMember(leases leaseClient, name string, options Options) *Member {
	work, cancelWork := context.WithCancel(context.Background())
	return &Member{
		leases: leases, namespace: options.Namespace, group: options.Group, created: time.Now(), exit: exitProcess,
		state:  state{times: scaledTimes(cmp.Or(options.TimeScale, 1)), membership: membership{name: name}},
		target: newTarget(Slots{}, 0), caches: map[*progress]bool{}, lifetime: context.Background(),
		work: work, cancelWork: cancelWork,
	}
}

func (m *Member) now() time.Duration { return time.Since(m.created) }

// Name returns the member's name in the table: the host name and a random suffix. It changes when the member joins
// again.
func (m *Member) Name() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.name
}

// Status describes a member and its group.
type Status struct {
	// Joined is true from when the member has joined until it has left, or has given up because a cache failed. It is also
	// true while the member joins again after an outage, or waits for an unsharded leader. For readiness see [Member.Ready].
	Joined bool
	// Free counts the slots that no member of the group holds.
	Free int
	// Syncing, Open and Draining count this member's slots.
	Syncing, Open, Draining int
	// Members counts the members of the group.
	Members int
	// Dropped counts the objects of other members that the server sent. It stays 0 if the server filters.
	Dropped uint64
}

// Status returns the member's state, and the group's as it was last read.
func (m *Member) Status() Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	return Status{
		Joined: m.isReady && m.broken == nil, Free: m.table.free().Len(), Members: m.table.count(), Dropped: m.dropped.Load(),
		Syncing: m.syncing().Len(), Open: m.open.Len(), Draining: m.state.draining.intersect(m.state.owned).Len(),
	}
}

func (m *Member) isJoined() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.joined
}

func (m *Member) syncing() Slots { return m.state.owned.minus(m.open).minus(m.state.draining) }

// Admit asks to reconcile the object with this uid. If ok, read the object from the cache again, reconcile it, and then
// call done; the slot does not move until then. If not, drop the request: the object is enqueued when its slot opens.
//
// Prefer [Member.AdmitContext]: a reconcile that cannot be cancelled may end the process in an outage.
func (m *Member) Admit(uid types.UID) (done func(), ok bool) {
	_, done, ok = m.AdmitContext(context.Background(), uid)
	return done, ok
}

// AdmitContext is [Member.Admit] with a context for the reconcile. That is cancelled when the member is about to lose its
// slots, and the reconcile then has three seconds to call done.
func (m *Member) AdmitContext(ctx context.Context, uid types.UID) (admitted context.Context, done func(), ok bool) {
	slot := SlotOf(uid)
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.open.Has(slot) || m.state.isPastDeadline(m.now()) {
		return nil, nil, false
	}
	m.running[slot]++
	m.state.busy = m.state.busy.with(slot)
	admitted, cancel := context.WithCancel(ctx)
	forget := context.AfterFunc(m.work, cancel)
	return admitted, sync.OnceFunc(func() {
		forget()
		cancel()
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.running[slot]--; m.running[slot] == 0 {
			m.state.busy = m.state.busy.minus(Slots{}.with(slot))
		}
	}), true
}

// OnOpen calls enqueue with the slots that are open now, and then whenever more open. The function must enqueue every
// cached primary object of those slots. It may be called concurrently and must not block.
func (m *Member) OnOpen(enqueue func(Slots)) {
	m.mu.Lock()
	m.onOpen = append(m.onOpen, enqueue)
	open := m.open
	m.mu.Unlock()
	if open.Len() > 0 {
		enqueue(open)
	}
}

// learn takes the ownership from the response to a successful patch. The caller holds the lock.
func (m *Member) learn(l *lease, sent time.Duration) {
	s := &m.state
	own, listed := l.Members[s.name]
	m.own(own.Slots)
	s.former = ""
	s.joined = listed
	s.joinedUID = l.uid
	s.renewedAt = sent
	m.isReady = listed
	m.table = l.Members
}

// own starts a new epoch if the slots have changed. The caller holds the lock.
func (m *Member) own(slots Slots) {
	s := &m.state
	if slots != s.owned {
		m.target.end()
		next := newTarget(slots, m.target.epoch+1)
		next.lastClaim = m.target.lastClaim
		for slot := range slots.minus(s.owned).all() {
			m.claims[slot] = claim{epoch: next.epoch, at: m.now()}
			next.lastClaim = next.epoch
		}
		m.target = next
	}
	s.owned = slots
	s.draining = s.draining.intersect(slots)
	m.open = m.open.intersect(slots)
}

// openSynced opens the slots that every cache has listed since their claim, and then has their objects enqueued.
func (m *Member) openSynced() {
	m.mu.Lock()
	listed := m.target.epoch
	for cache := range m.caches {
		listed = min(listed, cache.epoch)
	}
	var opened Slots
	for slot := range m.syncing().all() {
		// Informers that end with the context of Run no longer count, but their stores lack the slot.
		if m.claims[slot].epoch <= listed && m.lifetime.Err() == nil {
			opened = opened.with(slot)
		}
	}
	m.open = m.open.union(opened)
	m.wakeAfterOpening(opened)
	callbacks := slices.Clone(m.onOpen)
	m.mu.Unlock()
	if opened.Len() > 0 {
		for _, notify := range callbacks {
			notify(opened)
		}
	}
}

func (m *Member) currentTarget() target {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.target
}

// changeCaches runs a change of the caches or their progress under the lock, and opens what then can be.
func (m *Member) changeCaches(change func()) {
	m.mu.Lock()
	change()
	m.mu.Unlock()
	m.openSynced()
}
