// The comparison of the sharded groups with the unsharded JobSet.

package jobset

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// maxSlowPasses is the number of a group's sharded watches that weir may pass through because the machine is busy.
const maxSlowPasses = 3

func TestShardedJobSetEndsLikeTheUnsharded(t *testing.T) {
	history := newHistory(modes.Seed())
	var sides []*operator
	for _, v := range variants {
		s := newSite(t, "")
		s.startGarbageCollector(t)
		if v != unsharded {
			s.startWeir(t)
		}
		sides = append(sides, s.startOperator(t, v))
	}
	reference, groups := sides[0], sides[1:]

	for number, r := range history {
		started := time.Now()
		t.Logf("round %d, change of replicas: %s, steps: %v", number, r.change, r.countActions())
		playRound(t, r, sides)
		reference.await(t, "the state that the history leads to", patience, func() error {
			return compare(must(reference.outline(t.Context()))(t), r.outline())
		})
		for _, g := range groups {
			g.await(t, "the objects of the unsharded JobSet", patience, func() error {
				return compare(must(g.snapshot(t.Context()))(t), must(reference.snapshot(t.Context()))(t))
			})
			g.awaitBalance(t)
		}
		t.Logf("round %d took %.0f s", number, time.Since(started).Seconds())
	}

	for _, g := range groups {
		g.stop(t)
		upstream := audit.NewLog(g.plane.A)
		upstream.Fence(t, "weir-suite/fence")
		g.checkSeveralReplicasWorked(t, upstream)
		g.checkMirrorsServed(t, upstream)
	}
}

func (r round) countActions() map[action]int {
	counts := map[action]int{}
	for _, step := range r.steps {
		counts[step.action]++
	}
	return counts
}

// playRound changes the groups between the round's first and second half. So a departure interrupts reconciles, and the second half
// arrives while slots move or have no owner.
func playRound(t *testing.T, r round, sides []*operator) {
	t.Helper()
	groups := sides[1:]
	half := len(r.steps) / 2
	playAll(t, sides, r.steps[:half])
	var changed []*replica
	for _, g := range groups {
		switch r.change {
		case join:
			changed = append(changed, g.addReplica(t))
		case stop:
			changed = append(changed, g.removeReplica(t, r.victim%len(g.replicas), syscall.SIGTERM))
		case crash:
			g.removeReplica(t, r.victim%len(g.replicas), syscall.SIGKILL)
		}
	}
	if r.change == join {
		awaitHandOver(t, groups[0], changed[0])
	}
	playAll(t, sides, r.steps[half:])
	if r.change == stop {
		for _, stopped := range changed {
			stopped.awaitCleanExit(t)
		}
	}
}

func playAll(t *testing.T, sides []*operator, steps []step) {
	t.Helper()
	var players errgroup.Group
	for _, side := range sides {
		players.Go(func() error { return side.play(t.Context(), steps) })
	}
	check(t, players.Wait())
}

// awaitHandOver waits until slots begin to move to a new replica. The group first lets 10 s pass.
func awaitHandOver(t *testing.T, g *operator, newcomer *replica) {
	t.Helper()
	g.await(t, "slots to move to "+newcomer.Name, patience, func() error {
		metrics, err := cluster.ScrapeMetrics(t.Context(), newcomer.scraper)
		if err != nil {
			return err
		}
		isMember := int(metrics.Sum("weir_sharding_members")) == len(g.replicas)
		if !isMember || slotsIn(metrics, "free")+slotsIn(metrics, "syncing")+slotsIn(metrics, "open") == 0 {
			return errors.New("no slot has moved\n" + newcomer.Tail())
		}
		return nil
	})
}

// checkSeveralReplicasWorked wants Jobs from more replicas than one worker and its successors would be.
func (o *operator) checkSeveralReplicasWorked(t *testing.T, upstream *audit.Log) {
	t.Helper()
	created := map[string]int{}
	for _, e := range must(upstream.Requests(audit.Filter{Resource: "jobs", Verb: "create"}))(t) {
		if e.ResponseStatus.Code < 300 {
			created[e.User.Username]++
		}
	}
	t.Logf("%s: Jobs created by each replica: %v", o.variant, created)
	if departed := o.started - groupSize; len(created) <= departed+1 {
		t.Errorf("%s: only %d of %d replicas have created Jobs", o.variant, len(created), o.started)
	}
}

// checkMirrorsServed wants sharded watches of each kind from mirrors, and none at the apiserver.
func (o *operator) checkMirrorsServed(t *testing.T, upstream *audit.Log) {
	t.Helper()
	isOther := func(e audit.Entry) bool { return e.Verb != "watch" || !strings.Contains(e.URI, "shardSelector=") }
	passed := slices.DeleteFunc(must(upstream.Requests(audit.Filter{Verb: "watch"}))(t), isOther)
	slow := must(o.server.AccessLog.SlowPasses(audit.IDs(passed)))(t)
	if len(slow) != len(passed) || len(slow) > maxSlowPasses {
		t.Errorf("%s: sharded watches have reached the apiserver: %v", o.variant, passed)
	}

	// weir logs a watch when it notices the watch's end.
	eventually(t, fmt.Sprintf("%s: sharded watches in weir's access log", o.variant), wait.Timeout, func() error {
		served := map[string]int{}
		for _, watched := range must(o.server.AccessLog.ShardedMirrorWatches())(t) {
			served[path.Base(watched)]++
		}
		for _, resource := range shardedResources {
			if served[resource] == 0 {
				return fmt.Errorf("no mirror has served a sharded watch of %s, only %v", resource, served)
			}
		}
		t.Logf("%s: sharded watches from mirrors: %v; passed for slowness: %v", o.variant, served, slow)
		return nil
	})
}
