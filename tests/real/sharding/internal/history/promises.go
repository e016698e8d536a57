// The four promises.

package history

import (
	"fmt"
	"slices"
	"time"
)

// Promise is one of the library's promises.
type Promise string

// The promises, as the guide names them.
const (
	OneOwner       Promise = "one owner"
	FreshTakeOver  Promise = "fresh take-over"
	NoLostChange   Promise = "no lost change"
	MoveIsNoDelete Promise = "a move is not a deletion"
)

// Violation is one breach of a promise.
type Violation struct {
	Promise Promise
	Detail  string
}

func (v Violation) Error() string { return fmt.Sprintf("%s: %s", v.Promise, v.Detail) }

func violation(promise Promise, format string, args ...any) Violation {
	return Violation{promise, fmt.Sprintf(format, args...)}
}

func (r Reconcile) String() string {
	const layout = "15:04:05.000000"
	return fmt.Sprintf("[%s reconciled %s from %s to %s, read %+v, wrote %+v]",
		r.Member, r.Name, r.Start.Format(layout), r.End.Format(layout), r.Read, r.Wrote)
}

// Check returns the violations of all promises but NoLostChange, which LostChanges checks. Every reconcile must have an End.
func (h History) Check() []Violation {
	var found []Violation
	for slot, reconciles := range h.bySlot() {
		found = append(found, overlaps(slot, reconciles)...)
		found = append(found, outsideTenure(slot, reconciles, h.tenures(slot))...)
	}
	earlier := map[string][]Reconcile{}
	for _, r := range h.Reconciles {
		if r.Returned {
			found = append(found, h.checkReads(r, earlier[r.Name])...)
			earlier[r.Name] = append(earlier[r.Name], r)
		}
	}
	return found
}

// overlaps finds reconciles of one slot that ran in two members at once.
func overlaps(slot int, reconciles []Reconcile) []Violation {
	var found []Violation
	latest := map[string]Reconcile{}
	for _, r := range reconciles {
		for member, other := range latest {
			if member != r.Member && other.End.After(r.Start) {
				found = append(found, violation(OneOwner, "slot %d: %v overlaps %v", slot, r, other))
			}
		}
		if r.End.After(latest[r.Member].End) {
			latest[r.Member] = r
		}
	}
	return found
}

// outsideTenure finds reconciles by a member that did not hold the slot throughout. Reconciles are so short that two
// owners would seldom overlap.
func outsideTenure(slot int, reconciles []Reconcile, tenures []tenure) []Violation {
	var found []Violation
	for _, r := range reconciles {
		covers := func(t tenure) bool {
			return t.member == r.Member && !r.Start.Before(t.from) && (t.until.IsZero() || !r.End.After(t.until))
		}
		if !slices.ContainsFunc(tenures, covers) {
			found = append(found, violation(OneOwner, "%v without holding slot %d", r, slot))
		}
	}
	return found
}

// checkReads compares a reconcile's reads with the earlier reconciles of its object. A cache may lag behind the member's own
// writes, and children are never deleted.
func (h History) checkReads(r Reconcile, earlier []Reconcile) []Violation {
	if r.Read.Object == 0 {
		// A missing object is no failure, but a get that is cancelled when the member leaves is.
		if deleted, ok := h.Deleted[r.Name]; r.Failed || ok && deleted.Before(r.End) {
			return nil
		}
		return []Violation{violation(MoveIsNoDelete, "%v missed the object", r)}
	}
	for _, before := range earlier {
		if before.End.After(r.Start) {
			continue
		}
		var inherited Revisions
		if before.Member != r.Member {
			inherited = before.Wrote
		}
		if r.Read.Child == 0 && (before.Read.Child != 0 || inherited.Child != 0) {
			return []Violation{violation(MoveIsNoDelete, "%v missed the child after %v", r, before)}
		}
		if r.Read.Object < inherited.Object || r.Read.Child < inherited.Child {
			return []Violation{violation(FreshTakeOver, "%v is behind %v", r, before)}
		}
	}
	return nil
}

// Object is the state of an object and its child at the server.
type Object struct {
	Name string
	UID  string
	Revisions
}

// LostChanges returns a violation for each object whose present owner has not, since it claimed the slot, reconciled that state
// and found nothing left to write. It is conclusive once the writes have stopped and the group has had time to catch up.
func (h History) LostChanges(objects []Object) []Violation {
	type outcome struct {
		member string
		name   string
		read   Revisions
	}
	finished := map[outcome]time.Time{}
	for _, r := range h.Reconciles {
		if r.Returned && !r.Failed && r.Wrote == (Revisions{}) {
			finished[outcome{r.Member, r.Name, r.Read}] = r.Start
		}
	}
	var owners [Slots]tenure
	for slot := range owners {
		if all := h.tenures(slot); len(all) > 0 && all[len(all)-1].until.IsZero() {
			owners[slot] = all[len(all)-1]
		}
	}
	var found []Violation
	for _, object := range objects {
		owner := owners[SlotOf(object.UID)]
		if start, ok := finished[outcome{owner.member, object.Name, object.Revisions}]; !ok || start.Before(owner.from) {
			found = append(found, violation(NoLostChange, "the owner %q has not reconciled %+v", owner.member, object))
		}
	}
	return found
}
