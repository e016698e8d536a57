// Small helpers.

package cilium

import (
	"fmt"
	"sync/atomic"
	"testing"

	"weir.dev/tests/real/internal/cluster"
)

var names atomic.Int64

// uniqueName returns a name that is no prefix of another.
func uniqueName(prefix string) string { return fmt.Sprintf("%s-%03d", prefix, names.Add(1)) }

// stopAtEnd kills the process at the end of the test, and shows its log if the test has failed.
func stopAtEnd(t *testing.T, process *cluster.Process) {
	t.Cleanup(func() {
		process.Kill()
		if t.Failed() {
			t.Logf("%s:\n%s", process.Name, process.Tail())
		}
	})
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// must returns a function that yields value, or fails the test if err is set.
func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		check(t, err)
		return value
	}
}
