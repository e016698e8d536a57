// The readiness of a replica, which paces a rolling update.
//
// A replica that is ready before it has joined lets the update stop one member after the other, until the last has all slots.
// But a replica may be unable to join before it is ready, as when its caches need its own conversion webhook. So it waits only
// while other members are alive, whose webhooks then serve, and only for a limited time.

package sharding

import (
	"context"
	"errors"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// joinWait is a replica's wait for its own join. It reads the Lease itself, because Run may not have been called yet.
type joinWait struct {
	mu     sync.Mutex
	isOver bool
	seen   observations
	readAt time.Duration
}

// Ready is a readiness check. It fails once the member has given up or [Member.Run] has returned, and passes through an
// outage. At first it also fails until the member has joined, but only while other members are alive or the Lease cannot be
// read, and for at most a minute after [Join]. A call in that time may read the Lease.
func (m *Member) Ready(ctx context.Context) error {
	m.mu.Lock()
	broken := m.broken
	hasEnded := m.hasEnded
	hasJoined := m.isReady
	m.mu.Unlock()
	switch {
	case broken != nil:
		return broken
	case hasEnded:
		return errors.New("sharding: the member has left the group")
	case !hasJoined && m.awaitsJoin(ctx):
		return errors.New("sharding: not a member of the group yet, while other members are alive")
	}
	return nil
}

// awaitsJoin never becomes true again.
func (m *Member) awaitsJoin(ctx context.Context) bool {
	w := &m.joinWait
	w.mu.Lock()
	defer w.mu.Unlock()
	times := m.state.times
	w.isOver = w.isOver || m.now() >= times.joinWait
	if w.isOver || m.now() < w.readAt+times.poll {
		return !w.isOver
	}
	ctx, cancel := context.WithTimeout(ctx, times.timeout)
	defer cancel()
	// Other errors say nothing about the members.
	if found, err := m.leases.Get(ctx, m.group, metav1.GetOptions{}); apierrors.IsNotFound(err) {
		w.isOver = true
	} else if err == nil {
		if read, err := parseLease(found.ObjectMeta); err == nil {
			w.observe(read, times, m.now())
		}
	}
	return !w.isOver
}

// observe ends the wait unless a member is alive. One that has been silent for the time to cancel has closed its slots.
func (w *joinWait) observe(l *lease, times times, now time.Duration) {
	w.seen.observe(l, now)
	w.readAt = now
	for name, e := range l.Members {
		if !e.Leaving && now-w.seen.heartbeats[name].since < times.cancel {
			return
		}
	}
	w.isOver = true
}
