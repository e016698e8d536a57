// Tests with random permissions and requests.

package rights

import (
	"encoding/json"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// TestAU05_RandomPermissionsAndRequestsMatchUpstream sends random requests as callers with random permissions.
// All permissions are created before the first request, so no cached decision can be stale. The test is serial,
// because others create and delete Secrets.
func TestAU05_RandomPermissionsAndRequestsMatchUpstream(t *testing.T) {
	all := make([]caller, randomCallers())
	admin := upstreamClient(t, cluster.AdminToken)
	var writers errgroup.Group
	const writersAtOnce = 16
	writers.SetLimit(writersAtOnce)
	for number := range all {
		all[number] = newGenerator(number).caller(number)
		if webhookRules := all[number].webhookRules; len(webhookRules) > 0 {
			authzWebhook.setRules(randomGroup(number), webhookRules...)
		}
		for _, g := range all[number].grants {
			writers.Go(func() error {
				_, err := g.write(t.Context(), admin)
				return err
			})
		}
	}
	if err := writers.Wait(); err != nil {
		t.Fatal(err)
	}
	awaitRBACSync(t)
	counted := outcomeCounts{failures: failureReporter{t: t}}
	var group errgroup.Group
	const callersAtOnce = 32
	group.SetLimit(callersAtOnce)
	for number, c := range all {
		group.Go(func() error {
			counted.send(t, number, c)
			return nil
		})
	}
	_ = group.Wait() // failures are recorded in counted.wrong
	counted.failures.finish()
	counted.assertCoverage(t, int64(len(all)*perCaller))
}

// outcomeCounts counts request outcomes. The test is meaningful only if they are varied.
type outcomeCounts struct {
	responseCounts
	denied   atomic.Int64
	failures failureReporter
}

// send sends one caller's random requests, using a separate random stream from the one that created the
// caller.
func (n *outcomeCounts) send(t *testing.T, number int, c caller) {
	weir, upstream := weirClient(t, c.token), upstreamClient(t, c.token)
	d := newGenerator(number + 1<<32)
	for iteration := range perCaller {
		q := d.request()
		if sharesName(number) {
			// Upstream first tries the impersonation mode that last succeeded for this user name, and its
			// denial message depends on that mode.
			q.header.Del("Impersonate-User")
			q.header.Del("Impersonate-Group")
		}
		requester := c
		// Requests with impersonation or an overridden Authorization header need not be served by a mirror.
		requester.isRBACOnly = q.header["Impersonate-User"] == nil && q.header["Authorization"] == nil
		got, want, err := sendToBoth(t, client.Request{Path: q.path, Header: q.header}, weir, upstream, (number+iteration)%2 == 0)
		if err == nil {
			err = n.verify(requester, q, got, want)
		}
		switch want.Status {
		case http.StatusForbidden, http.StatusUnauthorized:
			n.denied.Add(1)
		}
		n.failures.add(err, describe(number, c, q))
	}
}

// assertCoverage asserts that enough requests were allowed, denied, and served by a mirror.
func (n *outcomeCounts) assertCoverage(t *testing.T, requests int64) {
	succeeded, denied, mirrored := n.succeeded.Load(), n.denied.Load(), n.mirrored.Load()
	t.Logf("%d requests: %d succeeded, %d denied, %d served by a mirror", requests, succeeded, denied, mirrored)
	if succeeded < requests/10 || denied < requests/10 || (!plane.Weir.Plain && mirrored < requests/20) {
		t.Errorf("too few allowed, denied or mirrored requests")
	}
}

func describe(number int, c caller, q readRequest) string {
	grants, _ := json.Marshal(c.grants)
	webhookRules, _ := json.Marshal(c.webhookRules)
	return fmt.Sprintf("WEIR_SEED=%d, caller %d (%s): %s %v\ngrants %s\nrulings %s", modes.Seed(), number, c.name, q.path, q.header, grants, webhookRules)
}
