// Package wait provides polling with a timeout, and sleeps for tests in which the duration itself matters. An
// attempt in flight is never interrupted, so it needs its own timeout. The last attempt counts even if it
// finishes after the deadline.
package wait

import (
	"context"
	"testing"
	"time"
)

// between is the polling interval. An attempt that takes longer is followed immediately by the next.
const between = 20 * time.Millisecond

// Eventually retries attempt until it succeeds, and fails the test if the limit expires first.
func Eventually(t testing.TB, what string, limit time.Duration, attempt func() error) {
	t.Helper()
	if err := Within(limit, attempt); err != nil {
		t.Fatalf("%s: not within %s: %v", what, limit, err)
	}
}

// Within is like Eventually, but returns the last error instead of failing the test.
func Within(limit time.Duration, attempt func() error) error {
	deadline := time.Now().Add(limit)
	tick := time.NewTicker(between)
	defer tick.Stop()
	for {
		err := attempt()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		<-tick.C
	}
}

// Pause sleeps for length or until ctx is done.
func Pause(ctx context.Context, length time.Duration) {
	timer := time.NewTimer(length)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
