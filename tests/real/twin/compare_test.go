// The rule by which a client of weir is worse off than its twin.

package twin

import (
	"fmt"
	"slices"
	"time"
)

type symptom string

const (
	// earlyFailure is a failed operation that began within the bound after the fault took hold.
	earlyFailure   symptom = "early failure"
	laterFailure   symptom = "failure"
	moreFailures   symptom = "more failures"
	newList        symptom = "new list"
	lostLeadership symptom = "lost leadership"
	delay          symptom = "delay"
)

type finding struct {
	symptom symptom
	detail  string
}

func (f finding) String() string { return fmt.Sprintf("%s (%s)", f.symptom, f.detail) }

// period is the time from the injection of a fault to the end of the trial. The fault has taken hold at held.
type period struct{ injected, held, healed, end time.Time }

// failureMargin is how far our share of failed requests may exceed theirs, beyond one operation: chance decides whether an
// operation times out just before the fault heals.
const failureMargin = 0.10

// compare returns the ways in which our history is worse than theirs, beyond the listed difference. Twins do not send their
// requests at the same instants, so our failures may go on for the bound after their last one, within failureMargin.
func compare(ours, theirs history, p period, bound time.Duration, listed difference) []finding {
	var findings []finding
	report := func(s symptom, format string, args ...any) {
		if !listed.excuses(s) && !slices.ContainsFunc(findings, func(f finding) bool { return f.symptom == s }) {
			findings = append(findings, finding{s, fmt.Sprintf(format, args...)})
		}
	}
	var unexcused []failure
	for _, f := range ours.failures {
		s := laterFailure
		if f.began.Before(p.held.Add(bound)) {
			s = earlyFailure
		}
		if listed.excuses(s) {
			continue
		}
		unexcused = append(unexcused, f)
		if !slices.ContainsFunc(theirs.failures, func(their failure) bool { return f.began.Before(their.ended.Add(bound)) }) {
			report(s, "from %s to %s: %v", clock(f.began), clock(f.ended), f.err)
		}
	}
	// A long wait for some client's recovery must not widen the margin.
	span := min(p.end.Sub(p.injected), p.healed.Sub(p.injected)+bound)
	ourShare, oneOperation := failedShare(unexcused, span)
	if theirShare, _ := failedShare(theirs.failures, span); ourShare > theirShare+oneOperation+failureMargin {
		report(moreFailures, "%.0f %% of its requests, and directly %.0f %%", 100*ourShare, 100*theirShare)
	}
	if ours.newLists() > theirs.newLists() {
		report(newList, "%d, and directly %d", ours.newLists(), theirs.newLists())
	}
	if ours.losses > theirs.losses {
		report(lostLeadership, "%d times, and directly %d", ours.losses, theirs.losses)
	}
	maxDelay := max(bound, listed.maxDelay)
	if longest := longestDelay(ours, theirs, p); longest > maxDelay {
		report(delay, "%s behind its twin; the bound is %s", longest.Round(time.Millisecond), maxDelay)
	}
	return findings
}

// failedShare returns the share of the span's requests that failed, and the largest share of one operation. An operation
// also counts for the requests that it held up, or else a client that hangs would look better than one that fails at once.
func failedShare(failures []failure, span time.Duration) (total, largest float64) {
	for _, f := range failures {
		share := (f.ended.Sub(f.began) + operationPause).Seconds() / span.Seconds()
		total += share
		largest = max(largest, share)
	}
	return total, largest
}

// longestDelay is the longest time that we needed to reach a stamp after they had reached it. Until the fault has
// taken hold, chance decides which twin gets in one more request.
func longestDelay(ours, theirs history, p period) time.Duration {
	var longest time.Duration
	for _, their := range theirs.progress {
		if their.at.Before(p.held) {
			continue
		}
		reached := p.end
		if i := slices.IndexFunc(ours.progress, func(our progress) bool { return !our.stamp.Before(their.stamp) }); i >= 0 {
			reached = ours.progress[i].at
		}
		longest = max(longest, reached.Sub(their.at))
	}
	return longest
}
