// Shields other tests from the aftermath of upstream faults.
//
// A quiet mirror's watch counts as working only after 5 s. If faults follow each other more quickly, the mirror
// becomes stale, possibly after the last fault, and passes reads through until its watch has lasted that long.

package suite

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/audit"
	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/wait"
)

// stableWatchAge is the 5 s after which a quiet watch works, plus the time for its report to reach a proxy.
const stableWatchAge = 7 * time.Second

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

// awaitRecovery waits until every feed has had a working watch since the faults of earlier tests.
func awaitRecovery(t testing.TB) {
	t.Helper()
	upstreamFaults.Lock()
	defer upstreamFaults.Unlock()
	if upstreamFaults.active || upstreamFaults.ended.IsZero() || plane.Weir.Plain {
		return
	}
	wait.Sleep(t.Context(), time.Until(upstreamFaults.ended.Add(stableWatchAge)))
	wait.Eventually(t, "feeds keep their watches", time.Minute, func() error {
		recent := auditedRequests(t, audit.Filter{Since: time.Now().Add(-stableWatchAge), Verb: "watch"})
		for _, entry := range audit.From(recent, audit.Feed) {
			if !isCatchUp(entry) {
				return fmt.Errorf("just opened: %s", entry)
			}
		}
		return nil
	})
	for _, proxy := range plane.Weir.Endpoints {
		weir := client.New(proxy, cluster.AdminToken, uniqueUserAgent(t, "recovery"))
		wait.Eventually(t, "a quiet mirror serves", time.Minute, func() error {
			response := weir.Get(t, "/api/v1/namespaces/lock/pods?resourceVersion=0")
			if response.Status != http.StatusOK || !client.FromMirror(response.Header) {
				return fmt.Errorf("status %d from %q", response.Status, response.Header.Get(client.AnsweredByHeader))
			}
			return nil
		})
		weir.Close()
	}
	upstreamFaults.ended = time.Time{}
}

// isCatchUp reports whether a feed's watch is a short one beside its main watch.
func isCatchUp(watch audit.Entry) bool {
	return strings.Contains(watch.URI+"&", "timeoutSeconds=3&")
}
