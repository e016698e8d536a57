// Tests with random permissions and requests.

package rights

import (
	"encoding/json"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// TestAU05_RandomRightsAndRequestsAgreeWithUpstream sends random requests as callers with random permissions.
// All permissions are created before the first request, so no cached decision can be stale.
func TestAU05_RandomRightsAndRequestsAgreeWithUpstream(t *testing.T) {
	t.Parallel()
	t.Logf("WEIR_SEED=%d", seed())
	all := make([]caller, randomCallers())
	admin := direct(t, cluster.AdminToken)
	var writers errgroup.Group
	const writersAtOnce = 16
	writers.SetLimit(writersAtOnce)
	for number := range all {
		all[number] = newDice(number).caller(number)
		if rulings := all[number].rulings; len(rulings) > 0 {
			judge.rule(randomGroup(number), rulings...)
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
	settle(t)
	counted := triples{wrong: faults{t: t}}
	var group errgroup.Group
	const callersAtOnce = 32
	group.SetLimit(callersAtOnce)
	for number, c := range all {
		group.Go(func() error {
			counted.ask(t, number, c)
			return nil
		})
	}
	_ = group.Wait() // failures are recorded in counted.wrong
	counted.wrong.end()
	counted.mustMean(t, int64(len(all)*perCaller))
}

// triples counts request outcomes. The test is meaningful only if they are varied.
type triples struct {
	tally
	refused atomic.Int64
	wrong   faults
}

// ask sends one caller's random requests, using a separate random stream from the one that created the
// caller.
func (n *triples) ask(t *testing.T, number int, c caller) {
	weir, upstream := through(t, c.token), direct(t, c.token)
	d := newDice(number + 1<<32)
	for turn := range perCaller {
		q := d.question()
		if sharesName(number) {
			// Upstream first tries the impersonation mode that last succeeded for this user name, and its
			// denial message depends on that mode.
			q.header.Del("Impersonate-User")
			q.header.Del("Impersonate-Group")
		}
		asker := c
		// Requests with impersonation or an overridden Authorization header need not be served by a mirror.
		asker.isJudged = q.header["Impersonate-User"] == nil && q.header["Authorization"] == nil
		got, want, err := both(t, client.Request{Path: q.path, Header: q.header}, weir, upstream, (number+turn)%2 == 0)
		if err == nil {
			err = n.judge(asker, q, got, want)
		}
		switch want.Status {
		case http.StatusForbidden, http.StatusUnauthorized:
			n.refused.Add(1)
		}
		n.wrong.note(err, describe(number, c, q))
	}
}

// mustMean asserts that enough requests were allowed, denied, and served by a mirror.
func (n *triples) mustMean(t *testing.T, asked int64) {
	answered, refused, mirrored := n.answered.Load(), n.refused.Load(), n.mirrored.Load()
	t.Logf("%d questions: %d answered, %d refused, %d by the mirror", asked, answered, refused, mirrored)
	if answered < asked/10 || refused < asked/10 || (!plane.Weir.Plain && mirrored < asked/20) {
		t.Errorf("too few of a sort")
	}
}

func describe(number int, c caller, q question) string {
	grants, _ := json.Marshal(c.grants)
	rulings, _ := json.Marshal(c.rulings)
	return fmt.Sprintf("WEIR_SEED=%d, caller %d (%s): %s %v\ngrants %s\nrulings %s", seed(), number, c.name, q.path, q.header, grants, rulings)
}
