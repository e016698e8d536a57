// The protocol's decisions, as pure functions of the Lease, the member's state and the time.

package sharding

import (
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"weir.dev/controllers/internal/election"
)

// times must be equal in all members of a group.
type times struct {
	poll, timeout, renew, settle, cancel, deadline, expiry, joinWait, syncLimit, sweep, fullSweep time.Duration
}

func scaledTimes(scale float64) times {
	seconds := func(n float64) time.Duration { return time.Duration(n * scale * float64(time.Second)) }
	return times{
		poll: seconds(1), timeout: seconds(4), renew: seconds(5), settle: seconds(10), joinWait: seconds(60),
		sweep: seconds(30), fullSweep: seconds(600),
		cancel: seconds(12), deadline: seconds(15), expiry: seconds(election.Expiry.Seconds()), syncLimit: seconds(120),
	}
}

// state is a member's side of the protocol. Its times count from the member's creation.
type state struct {
	times times
	membership
}

// membership is the state under one name.
type membership struct {
	name string
	// former is the name of a membership that has ended, until the member has joined again.
	former string

	joined    bool
	joinedUID types.UID
	renewedAt time.Duration // when the last successful patch was sent
	leaving   bool
	departing bool // a patch that removes this member was sent

	owned    Slots // as the last successful patch left them
	draining Slots
	busy     Slots // slots with a running reconcile

	seen observations
}

// observations record since when the members and each heartbeat have been unchanged.
type observations struct {
	uid          types.UID
	membersSince time.Duration
	heartbeats   map[string]heartbeat
}

type heartbeat struct {
	value string
	since time.Duration
}

// observe must be given a time after the response, so that no age is overestimated.
func (o *observations) observe(l *lease, now time.Duration) {
	if o.uid != l.uid {
		*o = observations{uid: l.uid, membersSince: now}
	}
	if len(o.heartbeats) != len(l.Members) {
		o.membersSince = now
	}
	heartbeats := make(map[string]heartbeat, len(l.Members))
	for name := range l.Members {
		last, known := o.heartbeats[name]
		if !known {
			o.membersSince = now
		}
		if value := l.annotations[heartbeatPrefix+name]; !known || last.value != value {
			last = heartbeat{value, now}
		}
		heartbeats[name] = last
	}
	o.heartbeats = heartbeats
}

type action string

const (
	actionWait   action = "wait"
	actionCreate action = "create"
	actionPatch  action = "patch"
	actionFinish action = "finish" // the member has left
	actionCancel action = "cancel" // close every slot and cancel the reconciles
	actionRejoin action = "rejoin" // give up this membership, and join under a new name
	actionExit   action = "exit"
)

type decision struct {
	action   action
	reason   string   // of an exit or a rejoin
	draining Slots    // closed to new reconciles before the patch is sent
	members  members  // the new table, or nil if it stays
	evicted  []string // sorted
}

func (d decision) removes(name string) bool {
	_, stays := d.members[name]
	return d.members != nil && !stays
}

const reasonDeadline = "no patch of the Lease succeeded before the deadline"

func (s *state) isPastDeadline(now time.Duration) bool {
	return s.joined && now >= s.renewedAt+s.times.deadline
}

// decide returns the next step. The Lease is nil if it does not exist, and has been observed if it does.
func decide(s *state, l *lease, now time.Duration) decision {
	var own entry
	var listed bool
	if l != nil {
		own, listed = l.Members[s.name]
	}
	isDeleted := s.joined && (l == nil || l.uid != s.joinedUID)
	switch {
	case s.isPastDeadline(now):
		return s.lose(reasonDeadline)
	case isDeleted && s.busy.Len() > 0:
		// The placeholder of the next Lease leaves the reconciles their time until the deadline.
		return decision{action: actionCancel}
	case isDeleted:
		return decision{action: actionRejoin, reason: "the Lease was deleted"}
	case !listed && (s.departing || s.leaving && !s.joined):
		return decision{action: actionFinish}
	case !listed && s.joined:
		return s.lose("another member evicted this one")
	case l == nil:
		return decision{action: actionCreate}
	case !listed:
		return s.join(l)
	case s.owned.minus(s.draining).minus(own.Slots).Len() > 0:
		return s.lose("the table lost slots that this member did not release")
	}
	d := rebalance(s, l, now)
	// After a patch that timed out and was applied, only another patch tells the member what it owns.
	isBehind := !s.joined || own.Slots != s.owned
	if d.members != nil || isBehind || now-s.renewedAt >= s.times.renew {
		d.action = actionPatch
	}
	return d
}

// lose ends a membership whose slots others may take at any moment. Only an exit stops a running reconcile in time.
func (s *state) lose(reason string) decision {
	if s.busy.Len() > 0 {
		return decision{action: actionExit, reason: reason}
	}
	return decision{action: actionRejoin, reason: reason}
}

// join adds the member without slots. Nothing runs under its former name, which therefore need not expire.
func (s *state) join(l *lease) decision {
	d := decision{action: actionPatch, members: maps.Clone(l.Members)}
	if _, isListed := l.Members[s.former]; isListed && s.former != "" {
		d.evicted = []string{s.former}
		delete(d.members, s.former)
	}
	d.members[s.name] = entry{}
	return d
}

// rebalance evicts, releases, claims and leaves, for a member that the table lists.
func rebalance(s *state, l *lease, now time.Duration) decision {
	d := decision{action: actionWait}
	next := maps.Clone(l.Members)
	for _, name := range slices.Sorted(maps.Keys(next)) {
		if name != s.name && now-s.seen.heartbeats[name].since >= s.times.expiry {
			d.evicted = append(d.evicted, name)
			delete(next, name)
		}
	}
	held := next[s.name].Slots
	next[s.name] = entry{Slots: held, Leaving: s.leaving}
	quota := next.quota(s.name)

	draining := s.draining
	if isSettled := len(d.evicted) == 0 && now-s.seen.membersSince >= s.times.settle; isSettled || s.leaving {
		kept := held.minus(draining)
		draining = draining.union(kept.minus(kept.lowest(quota)))
	}
	held = held.minus(draining.minus(s.busy))
	held = held.union(next.free().minus(draining).lowest(quota - held.Len()))

	next[s.name] = entry{Slots: held, Leaving: s.leaving}
	if s.leaving && held.Len() == 0 {
		delete(next, s.name)
	}
	if !maps.Equal(next, l.Members) {
		d.members = next
	}
	d.draining = draining
	return d
}

// quota gives the remainder to the members that hold most, so that as few slots as possible move.
func (m members) quota(name string) int {
	own := m[name]
	if own.Leaving {
		return 0
	}
	staying, ahead := 0, 0
	for other, e := range m {
		if e.Leaving {
			continue
		}
		staying++
		if more := e.Slots.Len() - own.Slots.Len(); more > 0 || more == 0 && other < name {
			ahead++
		}
	}
	if ahead < slotCount%staying {
		return slotCount/staying + 1
	}
	return slotCount / staying
}
