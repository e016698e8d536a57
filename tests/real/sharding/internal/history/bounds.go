// Measurements of a history.

package history

import (
	"slices"
	"time"
)

// Gaps are the times that slots went without a reconcile. A slot with no later reconcile is left out: LostChanges reports its
// objects.
type Gaps struct {
	Count   int
	Longest time.Duration
	// Since is the start of the longest gap. Unclaimed is its part before the next claim; the rest is the new owner's list
	// and work queue.
	Since     time.Time
	Unclaimed time.Duration
}

// add counts the time from since to the first of the reconciles that begins in the next tenure or later.
func (g *Gaps) add(reconciles []Reconcile, since time.Time, next tenure) {
	first := slices.IndexFunc(reconciles, func(r Reconcile) bool { return r.Start.After(next.from) })
	if first < 0 {
		return
	}
	g.Count++
	if gap := reconciles[first].Start.Sub(since); gap > g.Longest {
		g.Longest, g.Since, g.Unclaimed = gap, since, next.from.Sub(since)
	}
}

// Unserved measures from each release of a slot, and from the crash of each slot's owner, to the slot's next reconcile.
// crashes has the time of the fault by member. Only the permanent objects count: a slot without one has nothing to reconcile
// until an object is created in it.
func (h History) Unserved(permanent []Object, crashes map[string]time.Time) (afterRelease, afterCrash Gaps) {
	isPermanent := map[string]bool{}
	for _, object := range permanent {
		isPermanent[object.Name] = true
	}
	for slot, reconciles := range h.bySlot() {
		reconciles = slices.DeleteFunc(reconciles, func(r Reconcile) bool { return !isPermanent[r.Name] })
		tenures := h.tenures(slot)
		for i := 1; i < len(tenures); i++ {
			if ended := tenures[i-1]; !ended.released.IsZero() {
				afterRelease.add(reconciles, ended.released, tenures[i])
			} else if crash, ok := crashes[ended.member]; ok {
				afterCrash.add(reconciles, crash, tenures[i])
			}
		}
	}
	return afterRelease, afterCrash
}

// MovesSince returns how often the average slot has been claimed since a time.
func (h History) MovesSince(since time.Time) float64 {
	moves := 0
	for slot := range Slots {
		for _, t := range h.tenures(slot) {
			if t.from.After(since) {
				moves++
			}
		}
	}
	return float64(moves) / Slots
}

// Imbalance returns the largest number of the uids that one member holds, as a multiple of the mean.
func (t Table) Imbalance(uids []string) float64 {
	held := map[string]int{}
	most := 0
	for _, uid := range uids {
		owner := t.Owners[SlotOf(uid)]
		held[owner]++
		most = max(most, held[owner])
	}
	return float64(most*len(t.Held)) / float64(len(uids))
}
