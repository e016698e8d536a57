// One operator runs plain and sharded through the same history, while its replicas join, stop and crash. The operator is
// controllers/go/internal/twin.

package sharding

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/sharding/internal/history"
)

// round changes every object once, while something may happen to the replicas. It ends when both twins have converged, so that no
// later event can make up for a request that was dropped.
type round struct {
	name string
	// replicas is nil if they stay as they are. Then no clean-up may be missed.
	replicas      func(*twin)
	changesShared bool
}

var twinRounds = []round{
	{name: "two replicas join", replicas: func(w *twin) { w.join(); w.join() }},
	{name: "a quiet group"},
	{name: "the poller's events", changesShared: true},
	{name: "a crash", replicas: (*twin).crash},
	{name: "a rolling update", replicas: (*twin).roll, changesShared: true},
	{name: "a quiet group of two"},
	{name: "a replica stops", replicas: func(w *twin) { w.leave(w.live()[0]) }},
}

func TestShardedOperatorDoesWhatItsPlainTwinDoes(t *testing.T) {
	t.Parallel()
	operator, err := goBuild(inCheckout("controllers/go"), "twin", "./internal/twin")
	must(t, err)
	t.Log("seed", modes.Seed())
	for _, server := range modes.Pick([]server{throughWeir}, servers) {
		t.Run(string(server), func(t *testing.T) {
			t.Parallel()
			twins := []*twin{newTwin(t, server, operator, "plain"), newTwin(t, server, operator, "sharded")}
			script := newScript(modes.Pick(30, 100))
			play(t, script, twins, round{name: "the start", replicas: (*twin).startBehindOwnWebhook})
			for _, r := range twinRounds {
				play(t, script, twins, r)
			}
		})
	}
}

func play(t *testing.T, s *script, twins []*twin, r round) {
	t.Log(r.name)
	steps := s.next(r.changesShared)
	var writers sync.WaitGroup
	defer writers.Wait()
	for _, w := range twins {
		w.round++
		writers.Go(func() { w.write(steps, r.replicas != nil) })
	}
	if r.replicas != nil {
		for _, w := range twins {
			r.replicas(w)
		}
	}
	writers.Wait()
	for _, w := range twins {
		w.awaitReplicas()
		w.collectGarbage()
		// Both are compared with the script, or they could be equal because both are behind.
		w.awaitState(s.expected())
		w.checkCleanUps(r.replicas == nil)
	}
	if t.Failed() {
		t.FailNow()
	}
}

type change int

const (
	create change = iota
	edit
	editGrandchild
	remove
	recreate
	unlabel
	relabel
	orphanChild
	removeChild
	addInput
	editExternal
)

type step struct {
	change      change
	name, value string
}

// scripted is an object as the history has left it.
type scripted struct {
	exists, isManaged bool
	value, grandchild string
}

// script makes the history, and knows the state that it leads to.
type script struct {
	random   *rand.Rand
	objects  []scripted
	values   int
	inputs   int
	external string
}

func newScript(objects int) *script {
	return &script{random: rand.New(rand.NewPCG(modes.Seed(), 1)), objects: make([]scripted, objects)}
}

func objectName(i int) string { return fmt.Sprint("object-", i) }

func (s *script) newValue() string {
	s.values++
	return fmt.Sprint(s.values)
}

func (s *script) next(changesShared bool) (steps []step) {
	if changesShared {
		s.external = s.newValue()
		steps = append(steps, step{change: editExternal, value: s.external})
		for range 4 {
			s.inputs++
			steps = append(steps, step{change: addInput, name: fmt.Sprint("input-", s.inputs)})
		}
	}
	for _, i := range s.random.Perm(len(s.objects)) {
		value := s.newValue()
		steps = append(steps, step{s.advance(&s.objects[i], value), objectName(i), value})
	}
	return steps
}

func (s *script) advance(o *scripted, value string) change {
	choices := []change{edit, editGrandchild, remove, recreate, recreate, unlabel, orphanChild, removeChild}
	if !o.exists {
		choices = []change{create}
	} else if !o.isManaged {
		choices = []change{relabel}
	}
	chosen := choices[s.random.IntN(len(choices))]
	o.exists = chosen != remove
	o.isManaged = chosen != remove && chosen != unlabel
	switch chosen {
	case create, edit, recreate:
		o.value = value
	case editGrandchild:
		o.grandchild = value
	}
	return chosen
}

// expected has a line for each object and child, as twin.state has.
func (s *script) expected() (lines []string) {
	all := map[string]scripted{"default": {exists: true, isManaged: true}, "annotated": {exists: true, isManaged: true}, "unmanaged": {exists: true}}
	for i, o := range s.objects {
		all[objectName(i)] = o
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		o := all[name]
		if o.exists {
			lines = append(lines, fmt.Sprintf("ConfigMap %s: managed=%t value=%s", name, o.isManaged, o.value))
		}
		if o.isManaged {
			lines = append(lines, fmt.Sprintf("ServiceAccount %s of %s", name, name),
				fmt.Sprintf("Secret %s of %s: value=%s grandchild=%s hidden=0 inputs=%d external=%s", name, name, o.value, o.grandchild, s.inputs, s.external))
		}
	}
	return lines
}

func (w *twin) join() *member {
	return w.joinWith(faults{})
}

func (w *twin) joinWith(faults faults) *member {
	m := startMember(w.t, launch{
		program: w.operator, args: []string{w.release, w.namespace, fmt.Sprint(w.scale), w.externalFile}, records: true,
		server: w.server, token: memberUser, namespace: w.namespace, faults: faults,
	})
	w.members = append(w.members, m)
	return m
}

func (w *twin) awaitReady(m *member) {
	w.awaitStatus(m, "readiness", func(s status) bool { return s.Joined })
}

// startBehindOwnWebhook serves a watched kind only once the replica is ready, as its own conversion webhook would.
func (w *twin) startBehindOwnWebhook() {
	converts := make(chan struct{})
	w.awaitReady(w.joinWith(faults{converts: converts}))
	close(converts)
}

func (w *twin) crash() {
	m := w.live()[0]
	m.isRetired = true
	m.Kill()
}

// roll stops an old replica as soon as a new one is ready.
func (w *twin) roll() {
	before := w.table().Revision
	for _, old := range w.live() {
		w.awaitReady(w.join())
		w.leave(old)
	}
	for _, m := range w.members {
		for _, table := range m.proxy.recorded().tables {
			if table.Revision > before && slices.Contains(slices.Collect(maps.Values(table.Held)), history.Slots) {
				w.t.Errorf("a rolling update has left one member with all slots: %v", table.Held)
			}
		}
	}
}

func (w *twin) awaitReplicas() {
	if w.release == "sharded" {
		w.awaitBalance()
		return
	}
	w.await("a plain leader", func() error {
		return unless(slices.ContainsFunc(w.live(), func(m *member) bool { return len(m.noted()) > 0 }), "no live replica has reconciled")
	})
}

func (w *twin) awaitState(want []string) {
	w.awaitEvery(300*time.Millisecond, "the "+w.release+" twin's objects and children", func() error {
		got := w.state()
		missing := slices.DeleteFunc(slices.Clone(want), func(line string) bool { return slices.Contains(got, line) })
		extra := slices.DeleteFunc(got, func(line string) bool { return slices.Contains(want, line) })
		return unless(len(missing)+len(extra) == 0, "missing:\n%s\nunexpected:\n%s", strings.Join(missing, "\n"), strings.Join(extra, "\n"))
	})
}

// notes returns the notes of all replicas since the time.
func (w *twin) notes(since time.Time) (notes []note) {
	for _, m := range w.members {
		notes = append(notes, m.noted()...)
	}
	return slices.DeleteFunc(notes, func(n note) bool { return n.at.Before(since) })
}

func (w *twin) awaitNote(since time.Time, action, name, uid string) {
	w.await(fmt.Sprintf("the %s twin to note %q", w.release, action), func() error {
		isWanted := func(n note) bool { return n.action == action && n.name == name && n.uid == uid }
		return unless(slices.ContainsFunc(w.notes(since), isWanted), "not for %s %s", name, uid)
	})
}

// checkCleanUps fails for the clean-up of a child that exists, or of an object that has matched the selector throughout. A cache
// may lag, also without sharding, so an object counts as absent until the round after its return has ended.
func (w *twin) checkCleanUps(mustBeComplete bool) {
	for _, r := range w.removals {
		if mustBeComplete && r.round == w.round {
			w.awaitNote(r.at, "object deleted", r.name, r.uid)
			if r.staysAway {
				w.awaitNote(r.at, "not found", r.name, "")
			}
		}
	}
	notes := w.notes(time.Time{})
	notes = slices.DeleteFunc(notes, func(n note) bool { return w.checked[n] })
	children := w.childUIDs()
	for _, n := range notes {
		w.checked[n] = true
		isExplained := true
		switch n.action {
		case "child deleted":
			isExplained = !children[n.uid]
		case "object deleted", "not found":
			isExplained = slices.ContainsFunc(w.removals, func(r removal) bool { return r.explains(n, w.round) })
		}
		if !isExplained {
			w.t.Errorf("the %s twin has cleaned up an object that exists: %s, %s %s", w.release, n.action, n.name, n.uid)
		}
	}
}
