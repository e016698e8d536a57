// Restarts of weir, in which no informer lists again and no read reaches the apiserver.

package nodes

import (
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/wait"
)

// shortWatch has passed before a watch is ended on purpose: client-go lists again after an empty watch of under a second.
const shortWatch = 2 * time.Second

// assertUndisturbed asserts that informers of both labels only resume at mirrors during the event. If it is abrupt,
// the Service refuses some connections for a moment, and a preferred pod then resumes at its second address.
func assertUndisturbed(t *testing.T, isAbrupt bool, event func()) {
	t.Helper()
	preferred := workload{name: "preferred", namespaceLabel: "preferred", replicas: 2}.start(t)
	fleets := []*agents{preferred, workload{name: "required", namespaceLabel: "required", replicas: 2}.start(t)}
	for _, a := range fleets {
		a.assertServed(t)
	}
	wait.Sleep(t.Context(), shortWatch)
	began := time.Now()
	event()
	for _, a := range fleets {
		if isAbrupt && a == preferred {
			a.awaitCurrent(t)
			for _, log := range a.logs(t) {
				if !strings.Contains(log, " resume 200 ") || strings.Contains(log, " list ") {
					t.Errorf("%s has listed again, or has not resumed:\n%s", a.namespace, log)
				}
			}
			continue
		}
		a.assertOnlyResumed(t, began)
	}
}

// assertOnlyResumed asserts that watches have resumed at mirrors, and that no read has reached the apiserver since a time.
func (a *agents) assertOnlyResumed(t *testing.T, began time.Time) {
	t.Helper()
	a.assertReads(t, resumeFromMirror)
	if ownDir == "" {
		return
	}
	if reads := a.upstreamReads(t, began); reads != (readCounts{}) {
		t.Errorf("%s: the apiserver got %+v", a.namespace, reads)
	}
}

func testRollout(t *testing.T, _ release) {
	assertUndisturbed(t, false, func() {
		sh(t, "kubectl --namespace weir rollout restart deployments,statefulsets")
		awaitSettled(t)
	})
}

func testKilledPods(t *testing.T, _ release) {
	assertUndisturbed(t, true, func() {
		for _, pod := range podsOf(t, "weir") {
			kill(t, pod)
			awaitSettled(t)
		}
	})
}

// testRestartOfTheOnlyServer has no sibling to learn from. Pods do change meanwhile, so their informer may list again.
func testRestartOfTheOnlyServer(t *testing.T, r release) {
	r.scale(t, 1)
	a := workload{name: "quiet", namespaceLabel: "required"}.served(t)
	wait.Sleep(t.Context(), shortWatch)
	kill(t, r.servers(t)[0])
	a.awaitLine(t, "read configmaps ")
	a.awaitCurrent(t)
	a.assertReadsOf(t, []string{"configmaps"}, resumeFromMirror)
}
