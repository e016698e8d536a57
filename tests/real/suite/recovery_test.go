// Shields other tests from the aftermath of upstream faults.
//
// A quiet mirror's watch counts as working only after 5 s. If faults follow each other more quickly, the mirror
// becomes stale, possibly after the last fault, and passes reads through until its watch has lasted that long.

package suite

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// upstreamFaults records whether the shared weir may still be affected by a test's faults.
var upstreamFaults struct {
	sync.Mutex
	active bool
	ended  time.Time // zero once weir has recovered
}

// injectsUpstreamFaults marks a serial test that disrupts the shared weir's upstream connections. It must use
// only resources that it writes to.
func injectsUpstreamFaults(t testing.TB) {
	upstreamFaults.Lock()
	defer upstreamFaults.Unlock()
	upstreamFaults.active = true
	t.Cleanup(func() {
		upstreamFaults.Lock()
		defer upstreamFaults.Unlock()
		upstreamFaults.active = false
		upstreamFaults.ended = time.Now()
	})
}

func hasUpstreamFaults() bool {
	upstreamFaults.Lock()
	defer upstreamFaults.Unlock()
	return upstreamFaults.active
}

// awaitRecovery waits until every feed has had a working watch since the faults of earlier tests.
func awaitRecovery(t testing.TB) {
	t.Helper()
	upstreamFaults.Lock()
	defer upstreamFaults.Unlock()
	if upstreamFaults.active || upstreamFaults.ended.IsZero() || plane.Weir.Plain {
		return
	}
	for _, admin := range plane.Weir.Admins() {
		wait.Eventually(t, "every mirror has been current since the faults", time.Minute, func() error {
			// Read before the scrape, so that a slow scrape cannot make an old contact look recent.
			sinceFaults := time.Since(upstreamFaults.ended).Seconds()
			metrics, err := admin.Metrics(t.Context())
			if err != nil {
				return err
			}
			return checkRecovered(metrics, sinceFaults)
		})
	}
	upstreamFaults.ended = time.Time{}
}

// checkRecovered fails unless each mirror of a process serves, and was current within the last sinceFaults seconds.
func checkRecovered(metrics cluster.Metrics, sinceFaults float64) error {
	const sinceContact = "weir_mirror_seconds_since_contact"
	if !metrics.Has(sinceContact) {
		return errors.New("no mirror reports its last contact")
	}
	for series, seconds := range metrics {
		labels, found := strings.CutPrefix(strings.TrimSuffix(series, "}"), sinceContact)
		if !found {
			continue
		}
		if seconds >= sinceFaults {
			return fmt.Errorf("%s is %.1f, and the faults ended %.1f s ago", series, seconds, sinceFaults)
		}
		if metrics["weir_mirror_state"+labels+`,state="ready"}`] != 1 {
			return fmt.Errorf("the mirror %s} is not ready", labels)
		}
	}
	return nil
}
