// Tests of polling and sleeping.

package wait

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

var errEarly = errors.New("too early")

// succeedsAfter returns an attempt that succeeds once the duration has elapsed.
func succeedsAfter(duration time.Duration) func() error {
	due := time.Now().Add(duration)
	return func() error {
		if time.Now().Before(due) {
			return errEarly
		}
		return nil
	}
}

func TestWithinRetriesUntilTimeoutThenReturnsLastError(t *testing.T) {
	const timeout = time.Second
	synctest.Test(t, func(t *testing.T) {
		if err := Within(timeout, succeedsAfter(timeout)); err != nil {
			t.Errorf("success at the timeout: got %v, want nil", err)
		}
		start := time.Now()
		if err := Within(timeout, succeedsAfter(2*timeout)); !errors.Is(err, errEarly) {
			t.Errorf("success after the timeout: got %v, want errEarly", err)
		}
		if elapsed := time.Since(start); elapsed < timeout || elapsed > timeout+pollInterval {
			t.Errorf("gave up after %s, want %s", elapsed, timeout)
		}
	})
}

func TestSleepEndsAfterDurationOrWithContext(t *testing.T) {
	const duration = time.Minute
	synctest.Test(t, func(t *testing.T) {
		for _, contextTimeout := range []time.Duration{duration / 2, 2 * duration} {
			ctx, cancel := context.WithTimeout(t.Context(), contextTimeout)
			start := time.Now()
			Sleep(ctx, duration)
			cancel()
			if elapsed := time.Since(start); elapsed != min(contextTimeout, duration) {
				t.Errorf("Sleep(%s) took %s with a context timeout of %s", duration, elapsed, contextTimeout)
			}
		}
	})
}
