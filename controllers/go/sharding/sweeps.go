// Paces the sweeps: the reconciles of all objects of the slots that may have missed a wake.
//
// In a rolling update one member after the other opens slots, and each asks for a sweep. Almost every waiting successor is
// recent, so recent objects come first. The others follow once, at about the cost of an unsharded restart.

package sharding

import "time"

type sweeps struct {
	// recent and old have the slots that wait for a sweep of their recent objects, and of all their objects.
	recent, old Slots
	// recentAt and oldAt are the earliest times of those sweeps.
	recentAt, oldAt time.Duration
	// running has the rest of a sweep of all objects. It takes one slot at a time, so that new objects wait behind few others.
	running Slots
}

// next adds the suspect slots, and returns the sweep that is due, if any.
func (s *sweeps) next(suspect Slots, now time.Duration, t times) (due Slots, includesOld bool) {
	if s.old.Len() == 0 || now >= s.oldAt {
		s.running, s.old = s.running.union(s.old), Slots{}
		s.oldAt = now + t.fullSweep
	}
	s.recent = s.recent.union(suspect)
	s.old = s.old.union(suspect)
	if s.recent.Len() > 0 && now >= s.recentAt {
		due, s.recent = s.recent, Slots{}
		s.recentAt = now + t.sweep
		return due, false
	}
	due = s.running.lowest(1)
	s.running = s.running.minus(due)
	return due, true
}
