// Package election uses a program's leader election to keep its sharded replicas apart from unsharded ones.
//
// An unsharded candidate waits for the duration in the election's record. Sharded replicas write a longer one, and put the
// real one into a mark that only they read. So a sharded replica wins for as long as one is running, and each renewal tells
// the members until when no unsharded replica can lead.
package election

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

// Expiry is the time after a member's last renewal in which its reconciles end, unless a test scales it.
const Expiry = 20 * time.Second

// markPrefix begins a mark, which goes on with the group, a slash and the real duration in seconds.
const markPrefix = "_weir.dev/"

// Times are the election's lease duration and retry period, and the group's [Expiry].
type Times struct{ Lease, Retry, Expiry time.Duration }

// notice is the time in which a candidate sees a change: two attempts, which are up to 2.2 retry periods apart.
func (t Times) notice() time.Duration { return 5 * t.Retry }

// hold is the duration that unsharded candidates see. It lets the members renew while a failed leader is replaced.
func (t Times) hold() time.Duration { return t.Lease + t.notice() + t.Expiry }

// Lock is the lock of a sharded replica. It sends no requests of its own, but learns from those of the elector.
type Lock struct {
	// Interface is the program's own lock. Set it before the election starts.
	resourcelock.Interface
	// mark follows the holder's identity, and is followed by the real duration in seconds.
	mark   string
	isUsed atomic.Bool

	mu    sync.Mutex
	times Times
	// askedAt is when the last successful request was sent, and raw is the record that it read.
	askedAt time.Time
	raw     []byte
	// heldUntil is the earliest time at which an unsharded replica can lead.
	heldUntil          time.Time
	hasUnshardedLeader bool
	// firstDenial and lastDenial are the times of 403s.
	firstDenial, lastDenial time.Time
}

// NewLock returns the lock for a member of the group.
func NewLock(group string, times Times) *Lock {
	return &Lock{mark: markPrefix + group + "/", times: times}
}

// Identity is called when an elector is created, which a manager does before it starts any runnable.
func (l *Lock) Identity() string {
	l.isUsed.Store(true)
	return l.Interface.Identity()
}

// IsUsed reports whether an elector has this lock. Otherwise the lock never learns anything.
func (l *Lock) IsUsed() bool { return l.isUsed.Load() }

// Get returns the record as the elector of a sharded replica has written it.
func (l *Lock) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	sent := time.Now()
	stored, raw, err := l.Interface.Get(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.noteFailure(err, sent)
		return nil, nil, err
	}
	record, isMarked := unmarked(*stored)
	if !isMarked {
		l.heldUntil = time.Time{}
	} else if !l.askedAt.IsZero() && !bytes.Equal(raw, l.raw) {
		// The record was written after the last request, so no candidate has seen it for longer.
		l.heldUntil = l.askedAt.Add(time.Duration(stored.LeaseDurationSeconds) * time.Second)
	}
	l.hasUnshardedLeader = !isMarked && record.HolderIdentity != ""
	l.askedAt = sent
	l.raw = raw
	return &record, raw, nil
}

// noteFailure needs the lock.
func (l *Lock) noteFailure(err error, sent time.Time) {
	if apierrors.IsNotFound(err) {
		l.heldUntil = time.Time{}
		l.hasUnshardedLeader = false
		l.askedAt = sent
		l.raw = nil
	} else if apierrors.IsForbidden(err) {
		l.firstDenial = cmp.Or(l.firstDenial, sent)
		l.lastDenial = sent
	}
}

// unmarked accepts the mark of any group: groups may share an election, and each mark keeps unsharded replicas out.
func unmarked(record resourcelock.LeaderElectionRecord) (_ resourcelock.LeaderElectionRecord, wasMarked bool) {
	holder, mark, _ := strings.Cut(record.HolderIdentity, markPrefix)
	_, duration, found := strings.Cut(mark, "/")
	seconds, err := strconv.Atoi(duration)
	if !found || err != nil {
		return record, false
	}
	record.HolderIdentity = holder
	record.LeaseDurationSeconds = seconds
	return record, true
}

// Create writes the first record, with the mark.
func (l *Lock) Create(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	return l.write(ctx, l.Interface.Create, record)
}

// Update writes the record with the mark. A release is marked too, so that only a sharded replica follows at once.
func (l *Lock) Update(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	return l.write(ctx, l.Interface.Update, record)
}

func (l *Lock) write(ctx context.Context, send func(context.Context, resourcelock.LeaderElectionRecord) error, record resourcelock.LeaderElectionRecord) error {
	hold := l.holdFor(record)
	record.HolderIdentity += l.mark + strconv.Itoa(record.LeaseDurationSeconds)
	record.LeaseDurationSeconds = int(math.Ceil(hold.Seconds()))
	sent := time.Now()
	if err := send(ctx, record); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.heldUntil = sent.Add(hold)
	l.hasUnshardedLeader = false
	l.askedAt = sent
	l.raw = nil
	return nil
}

// holdFor heeds a lease duration that the program has raised since NewLock. It keeps that for the release, which has 1 s.
func (l *Lock) holdFor(record resourcelock.LeaderElectionRecord) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.times.Lease = max(l.times.Lease, time.Duration(record.LeaseDurationSeconds)*time.Second)
	return l.times.hold()
}

// ExcludesUnsharded reports whether no unsharded replica can lead from now until the expiry has passed.
func (l *Lock) ExcludesUnsharded() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.askedAt.IsZero() {
		// A program without the right to its election never has a leader. An apiserver that is starting refuses briefly.
		return l.lastDenial.Sub(l.firstDenial) >= l.times.Expiry
	}
	return time.Until(l.heldUntil) >= l.times.Expiry
}

// HasUnshardedLeader reports whether the last read found a leader without a mark.
func (l *Lock) HasUnshardedLeader() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.hasUnshardedLeader
}

type key struct{}

// With returns a context that carries the lock to a member's Run.
func With(ctx context.Context, lock *Lock) context.Context {
	return context.WithValue(ctx, key{}, lock)
}

// From returns nil unless the context has a lock.
func From(ctx context.Context) *Lock {
	lock, _ := ctx.Value(key{}).(*Lock)
	return lock
}
