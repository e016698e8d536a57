// Package wait provides polling with a timeout, and sleeps for tests in which the duration itself matters. An
// attempt in flight is never interrupted, so it needs its own timeout. The last attempt counts even if it
// finishes after the deadline.
package wait

import (
	"context"
	"testing"
	"time"
)

// Timeout ends the wait for something that must happen. It detects a hang and says nothing about speed.
const Timeout = 30 * time.Second

// pollInterval is the polling interval. An attempt that takes longer is followed immediately by the next.
const pollInterval = 20 * time.Millisecond

// Eventually retries attempt until it succeeds, and fails the test if the timeout expires first.
func Eventually(t testing.TB, description string, timeout time.Duration, attempt func() error) {
	t.Helper()
	if err := Within(timeout, attempt); err != nil {
		t.Fatalf("%s: timed out after %s: %v", description, timeout, err)
	}
}

// Within is like Eventually, but returns the last error instead of failing the test.
func Within(timeout time.Duration, attempt func() error) error {
	deadline := time.Now().Add(timeout)
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		err := attempt()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		<-tick.C
	}
}

// Sleep sleeps for the duration or until ctx is done.
func Sleep(ctx context.Context, duration time.Duration) {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
