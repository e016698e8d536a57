// The member's loop: get the Lease, decide, and send at most one patch.

package sharding

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"weir.dev/controllers/internal/election"
	"weir.dev/controllers/internal/failure"
)

// loop is the state of one call of Run.
type loop struct {
	*Member
	// beat is the last heartbeat. It keeps its wake until a patch has succeeded.
	beat     beat
	overdue  *time.Timer
	deadline *time.Timer
	finished bool
	result   error

	election  *election.Lock // nil if the program elects no leader
	isWaiting bool           // for the election
}

// Run takes part in the group until ctx is cancelled. Then it waits for the admitted reconciles, frees its slots, leaves
// the table and returns nil. It returns an error without joining if it may not list or watch a sharded kind.
//
// It leaves, and returns an error, if a cache does not sync within two minutes of a claim, if its list or watch fails for
// two minutes or is refused for 20 seconds, or if the last informer of a primary kind stops.
//
// A member that cannot renew for 12 seconds, or finds the Lease deleted, cancels its reconciles and joins again. Run exits
// the process with code 1 if a reconcile still runs 15 seconds after the last renewal, or at an eviction: other members are
// about to take its slots.
func (m *Member) Run(ctx context.Context) error {
	if m.hasRun.Swap(true) {
		return errors.New("sharding: Run was called twice; call Join for a new member")
	}
	m.mu.Lock()
	m.lifetime = ctx
	m.mu.Unlock()
	defer m.markEnded()
	if err := m.checkRights(ctx); err != nil {
		return err
	}
	l := &loop{
		Member: m, election: election.From(ctx),
		overdue: time.AfterFunc(time.Hour, m.cancelIfOverdue), deadline: time.AfterFunc(time.Hour, m.exitIfBusyPastDeadline),
	}
	defer l.end()
	shutdown := ctx.Done()
	for {
		logger := klog.FromContext(ctx).WithValues("group", m.group, "member", m.Name())
		// Leaving needs requests too.
		err := l.step(klog.NewContext(context.WithoutCancel(ctx), logger), ctx.Err() != nil)
		if l.finished {
			return l.result
		}
		if l.result != nil {
			failure.Report(ctx, l.result)
		}
		poll := m.state.times.poll
		pause := poll + rand.N(poll/5)
		if apierrors.IsInvalid(err) || apierrors.IsAlreadyExists(err) {
			// Another member wrote first.
			pause = poll/10 + rand.N(poll/5)
			logger.V(2).Info("the Lease changed; reading it again", "err", err)
		} else if err != nil {
			logger.Info("cannot read or write the Lease; retrying", "err", err)
		}
		select {
		case <-time.After(pause):
		case <-shutdown:
			shutdown = nil
		}
	}
}

func (l *loop) end() {
	l.overdue.Stop()
	l.deadline.Stop()
}

func (m *Member) markEnded() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.isReady = false
	m.hasEnded = true
}

func (l *loop) step(ctx context.Context, isShuttingDown bool) error {
	read, err := l.get(ctx)
	// Past the deadline, the decision needs no Lease.
	if err != nil && (l.finished || !l.isPastDeadline()) {
		l.finished = l.finished || (isShuttingDown || l.result != nil) && !l.isJoined()
		return err
	}
	if read != nil {
		l.receiveWakes(read)
	}
	wasWaiting := l.isWaiting
	d := l.decide(read, isShuttingDown)
	if l.isWaiting && !wasWaiting {
		klog.FromContext(ctx).Info("waiting until a sharded replica wins the leader election")
	}
	switch d.action {
	case actionRejoin:
		klog.FromContext(ctx).Info("lost the slots; joining again", "reason", d.reason)
	case actionExit:
		l.abort(errors.New(d.reason))
	case actionFinish:
		l.finished = true
	case actionCreate:
		ctx, cancel := context.WithTimeout(ctx, l.state.times.timeout)
		defer cancel()
		_, err = l.leases.Create(ctx, l.newLease(), metav1.CreateOptions{})
	case actionPatch:
		err = l.patch(ctx, read, d)
	}
	return err
}

// get returns nil if the Lease does not exist.
func (l *loop) get(ctx context.Context) (*lease, error) {
	ctx, cancel := context.WithTimeout(ctx, l.state.times.timeout)
	defer cancel()
	found, err := l.leases.Get(ctx, l.group, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	read, err := parseLease(found.ObjectMeta)
	if err != nil {
		l.abort(l.unusable(err))
	}
	return read, err
}

// decide closes the draining slots under the lock of Admit, so that no reconcile starts in a slot that it releases.
func (l *loop) decide(read *lease, isShuttingDown bool) decision {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := &l.state
	// The informers may end together with Run.
	if l.result == nil && l.lifetime.Err() == nil {
		l.broken = l.cacheError()
		l.result = l.broken
	}
	s.leaving = isShuttingDown || l.result != nil
	if read != nil {
		s.seen.observe(read, l.now())
		l.table = read.Members
	}
	d := decide(s, read, l.now())
	// No patch may let a reconcile run beside an unsharded leader. Without patches, a member reaches its deadline.
	if l.isWaiting = l.election != nil && !l.election.ExcludesUnsharded(); l.isWaiting {
		// Unless the member is ready, a rolling update would never stop that leader.
		l.isReady = l.isReady || l.election.HasUnshardedLeader()
		if d.action == actionPatch && !d.removes(s.name) {
			d = decision{action: actionWait, draining: d.draining}
		}
	}
	s.draining = s.draining.union(d.draining)
	s.departing = s.departing || d.removes(s.name)
	l.open = l.open.minus(s.draining)
	switch d.action {
	case actionCancel:
		l.cancelReconciles()
	case actionRejoin:
		l.rejoin()
	case actionFinish:
		l.learn(&lease{table: table{Members: l.table}}, s.renewedAt)
	}
	return d
}

func (l *loop) patch(ctx context.Context, read *lease, d decision) error {
	ctx, cancel := context.WithTimeout(ctx, l.state.times.timeout)
	defer cancel()
	sent := l.now()
	l.advanceBeat()
	response, err := l.leases.Patch(ctx, l.group, types.JSONPatchType, read.patch(l.Name(), l.beat, d), metav1.PatchOptions{})
	if err != nil {
		return err
	}
	l.beat.wake = Wake{}
	written, err := parseLease(response.ObjectMeta)
	if err != nil {
		return err
	}
	l.mu.Lock()
	isLate := l.state.isPastDeadline(l.now())
	if !isLate {
		l.learn(written, sent)
	}
	l.mu.Unlock()
	if isLate {
		// The next decision ends the membership.
		return nil
	}
	l.overdue.Reset(sent + l.state.times.cancel - l.now())
	l.deadline.Reset(sent + l.state.times.deadline - l.now())
	l.finished = d.removes(l.Name())
	if d.members != nil {
		klog.FromContext(ctx).Info("changed the table", "slots", written.Members[l.Name()].Slots.String(), "evicted", d.evicted)
	}
	l.openSynced()
	return nil
}

// abort ends a member that cannot leave in order. One that has joined may have running reconciles.
func (l *loop) abort(err error) {
	if l.isJoined() {
		l.exit(err.Error())
	}
	l.finished = true
	l.result = err
}
