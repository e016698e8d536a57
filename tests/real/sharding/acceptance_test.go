// The scenarios at each server, and the checks of a whole run.

package sharding

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"weir.dev/tests/real/internal/modes"
)

type scenario struct {
	name string
	run  func(*group)
}

// plan is the life of one group after its first start.
type plan struct {
	server    server
	scenarios []scenario
}

// shortPlans have each scenario once. They spend most of their time waiting, so they run side by side.
var shortPlans = []plan{
	{gateOn, []scenario{{"a stuck reconcile", bothWays(stuckReconcile)}, {"a lagging server", bothWays(laggingServer)}}},
	{throughWeir, []scenario{{"a delayed release", bothWays(delayedRelease)}, {"1 to 6 to 1 members", scaling}}},
	{gateOff, []scenario{{"SIGKILL", killed}, {"members cut off", cutOff}}},
	{gateOn, []scenario{{"an outage", outage}, {"SIGSTOP", frozen}}},
	{throughWeir, []scenario{{"a rolling update", rollingUpdate}, {"a deleted Lease", deletedLease}}},
}

// longPlans have every scenario at every server. The order of shortPlans puts those that need a single member first.
func longPlans() (plans []plan) {
	for _, server := range servers {
		all := plan{server: server}
		for _, short := range shortPlans {
			all.scenarios = append(all.scenarios, short.scenarios...)
		}
		if server == throughWeir {
			all.scenarios = append(all.scenarios, scenario{"ten members", tenMembers})
		}
		plans = append(plans, all)
	}
	return plans
}

func TestMixedGroupKeepsThePromises(t *testing.T) {
	t.Parallel()
	objects := modes.Count(t, "WEIR_OBJECTS", 60, 1_000)
	for _, plan := range modes.Pick(shortPlans, longPlans()) {
		t.Run(string(plan.server), func(t *testing.T) {
			t.Parallel()
			programs := []program{goMember(t), rustMember(t)}
			if plan.server == throughWeir {
				slices.Reverse(programs) // the first start is Rust's
			}
			g := newGroup(t, plan.server, createObjects(t, objects, nil), programs...)
			g.scale = modes.Pick(quickScale, 1)
			defer g.verify()
			g.run("the first start", firstStart)
			g.objects.keepChanging(modes.Pick(400*time.Millisecond, 100*time.Millisecond))
			for _, scenario := range plan.scenarios {
				g.run(scenario.name, scenario.run)
			}
		})
	}
}

func (g *group) run(name string, scenario func(*group)) {
	g.t.Logf("%s: %s", time.Now().Format(time.TimeOnly), name)
	scenario(g)
	g.settle()
}

// checkBound prints a measurement and compares it with its bound.
func (g *group) checkBound(measure string, value, bound float64) {
	g.t.Helper()
	result := fmt.Sprintf("%s: %s: %.3g, bound %.3g", g.server, measure, value, bound)
	if value > bound {
		g.t.Error(result)
	} else {
		g.t.Log(result)
	}
}

// logTimed prints a measurement that depends on the speed of the machine.
func (g *group) logTimed(measure string, value float64) {
	g.t.Helper()
	g.t.Logf("%s: %s: %.3g", g.server, measure, value)
}

// verify ends the run and checks its history and traffic.
func (g *group) verify() {
	isComplete := !g.t.Failed()
	h := g.finish()
	g.t.Logf("%s: %d members, %d tables, %d reconciles", time.Now().Format(time.TimeOnly), len(g.members), len(h.Tables), len(h.Reconciles))
	if err := summarize(h.Check()); err != nil {
		g.t.Error(err)
	}
	var slowest time.Duration
	for _, m := range g.members {
		slowest = max(slowest, m.proxy.recorded().slowestLease)
	}
	g.logTimed("seconds of the slowest request for the Lease", slowest.Seconds())
	afterRelease, afterCrash := h.Unserved(g.objects.permanent, g.crashes)
	g.logTimed(fmt.Sprintf("seconds unserved, longest of %d released slots", afterRelease.Count), afterRelease.Longest.Seconds())
	g.logTimed(fmt.Sprintf("seconds unserved, longest of %d slots of crashed members", afterCrash.Count), afterCrash.Longest.Seconds())
	g.t.Logf("the slowest release was at %s, and its claim came %.1f s later",
		afterRelease.Since.Format(time.TimeOnly), afterRelease.Unclaimed.Seconds())
	if !isComplete {
		return
	}
	if afterRelease.Count == 0 || afterCrash.Count == 0 && len(g.crashes) > 0 {
		g.t.Errorf("no gaps were measured: %+v after releases, %+v after crashes", afterRelease, afterCrash)
	}
	for _, p := range g.programs {
		g.checkTraffic(p.language)
	}
}

// checkTraffic checks the requests of all members in one language, and which server answered them.
func (g *group) checkTraffic(language string) {
	var all traffic
	for _, m := range g.members {
		if recorded := m.proxy.recorded(); m.language == language {
			all.reads = append(all.reads, recorded.reads...)
			all.reconcilerWrites += recorded.reconcilerWrites
			all.otherWrites += recorded.otherWrites
		}
	}
	g.checkBound(fmt.Sprintf("%s writes beside the reconciler's %d", language, all.reconcilerWrites), float64(all.otherWrites), 0)
	accepted := map[string]bool{}
	for _, r := range all.reads {
		isAccepted := r.hasSelector && r.status == http.StatusOK
		accepted[r.resource] = accepted[r.resource] || isAccepted
		if !r.isWatch && r.revision != "" {
			g.t.Errorf("a %s member listed at a resourceVersion: %+v", language, r)
		}
		if isAccepted && r.fromMirror != (g.server == throughWeir) {
			g.t.Errorf("the wrong server answered a %s member: %+v", language, r)
		}
		if g.server == throughWeir && slices.Contains([]int{400, 406, 500}, r.status) {
			g.t.Errorf("weir refused the selector of a %s member: %+v", language, r)
		}
	}
	// With the feature gate, kube-apiserver rejects the field controllerUID. Without it, it ignores every selector.
	if !accepted[primaries] || accepted[children] != (g.server != gateOn) {
		g.t.Errorf("selectors of %s members that were accepted: %v", language, accepted)
	}
}
