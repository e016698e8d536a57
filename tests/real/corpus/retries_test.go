// Retries of a failed comparison, and the limit on their number.

package corpus

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
)

// attempts is how often a request may be compared. The two servers are queried in sequence, so the apiserver's own
// writes can cause a transient difference.
const attempts = 3

// errStale marks a list that is older than it may be. Timing cannot explain that, so it is never retried.
var errStale = errors.New("stale list")

// A test may retry this many requests, and one more for every hundred that it compares.
const freeRetries = 5

// retries counts the requests that matched only on a later attempt.
type retries struct {
	// running lets a last attempt run alone. A saturated apiserver ends a short watch amid its initial events.
	running sync.RWMutex

	mu      sync.Mutex
	total   int
	retried []error // the first difference of each
}

func (r *retries) run(attempt func() error) error {
	var first, err error
	for i := range attempts {
		lock := r.running.RLocker()
		if i == attempts-1 {
			lock = &r.running
		}
		lock.Lock()
		err = attempt()
		lock.Unlock()
		if err == nil || errors.Is(err, errStale) {
			break
		}
		if first == nil {
			first = err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.total++
	if err == nil && first != nil {
		r.retried = append(r.retried, first)
	}
	return err
}

// excess is an error if more requests were retried than timing explains.
func (r *retries) excess() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	limit := freeRetries + r.total/100
	if len(r.retried) <= limit {
		return nil
	}
	return fmt.Errorf("%d of %d requests matched only on retry, want at most %d:\n%w",
		len(r.retried), r.total, limit, errors.Join(r.retried[:limit]...))
}

// failsOnce is a comparison that finds a difference the first time only.
func failsOnce(difference error) func() error {
	return func() error {
		err := difference
		difference = nil
		return err
	}
}

func TestStaleListIsNotRetried(t *testing.T) {
	if err := new(retries).run(failsOnce(fmt.Errorf("%w: at 5", errStale))); !errors.Is(err, errStale) {
		t.Errorf("got %v, want the stale list", err)
	}
}

func TestRetriesAreBounded(t *testing.T) {
	var r retries
	for i := range freeRetries + 1 {
		if err := r.excess(); err != nil {
			t.Fatalf("after %d retries: %v", i, err)
		}
		if err := r.run(failsOnce(errors.New("a write in between"))); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.excess(); err == nil || !strings.Contains(err.Error(), "a write in between") {
		t.Errorf("got %v, want the differences that were retried", err)
	}
}
