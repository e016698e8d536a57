// The settings of all outages.

package outages

import (
	"os"
	"testing"

	"weir.dev/tests/real/internal/cluster"
)

func TestMain(m *testing.M) {
	// The tests assert when mirrors serve consistent lists of a few objects, and when they stop.
	cluster.DisableDirectReads()
	os.Exit(m.Run())
}
