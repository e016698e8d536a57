// The journal of one client's operations, lists and progress.

package twin

import (
	"errors"
	"fmt"
	"sync"
	"time"
)

// history only grows, so a copy stays valid.
type history struct {
	// progress has ascending stamps.
	progress []progress
	failures []failure
	lists    int
	losses   int // of the leadership
}

// progress says that at one time the client was current as of another: it read that stamp, or began a write that succeeded.
type progress struct{ at, stamp time.Time }

type failure struct {
	began, ended time.Time
	err          error
}

// newLists does not count an informer's first list.
func (h history) newLists() int { return max(0, h.lists-1) }

// summary lists what went wrong, each item after a comma.
func (h history) summary(p period) string {
	var pause time.Duration
	for i := 1; i < len(h.progress); i++ {
		pause = max(pause, h.progress[i].at.Sub(h.progress[i-1].at))
	}
	text := ""
	add := func(count int, unit string) {
		if count > 0 {
			text += fmt.Sprintf(", %d %s", count, unit)
		}
	}
	share, _ := failedShare(h.failures, p.end.Sub(p.injected))
	add(len(h.failures), fmt.Sprintf("failures (%.0f %%)", 100*share))
	add(h.newLists(), "new lists")
	add(h.losses, "lost leaderships")
	if pause > 3*time.Second {
		add(int(pause.Seconds()), "s without progress")
	}
	return text
}

// journal is a history that a client is writing.
type journal struct {
	mu      sync.Mutex
	current history
}

func (j *journal) history() history {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.current
}

func (j *journal) update(change func(*history)) {
	j.mu.Lock()
	defer j.mu.Unlock()
	change(&j.current)
}

func (j *journal) reach(stamp time.Time) {
	j.update(func(h *history) {
		if stamp.After(h.latestStamp()) {
			h.progress = append(h.progress, progress{time.Now(), stamp})
		}
	})
}

func (h history) latestStamp() time.Time {
	if len(h.progress) == 0 {
		return time.Time{}
	}
	return h.progress[len(h.progress)-1].stamp
}

func (j *journal) fail(began time.Time, err error) {
	j.update(func(h *history) { h.failures = append(h.failures, failure{began, time.Now(), err}) })
}

func (j *journal) list() { j.update(func(h *history) { h.lists++ }) }

func (j *journal) loseLeadership() { j.update(func(h *history) { h.losses++ }) }

// checkAdvanced returns nil if the client has reached a second stamp. The first may come from a mirror's list, before its feed
// has opened a watch.
func (j *journal) checkAdvanced() error {
	var first time.Time
	if h := j.history(); len(h.progress) > 0 {
		first = h.progress[0].stamp
	}
	return j.checkReached(first)
}

// checkReached returns nil if the client has reached a later stamp.
func (j *journal) checkReached(stamp time.Time) error {
	h := j.history()
	if h.latestStamp().After(stamp) {
		return nil
	}
	err := fmt.Errorf("current only as of %s", clock(h.latestStamp()))
	if len(h.failures) > 0 {
		err = errors.Join(err, h.failures[len(h.failures)-1].err)
	}
	return err
}
