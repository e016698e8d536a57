// A group of members, and the steps that scenarios are made of.

package sharding

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
	"weir.dev/tests/real/sharding/internal/history"
)

// quickScale shortens the protocol's times. A member gives up its slots if a renewal is 7 s late. At
// this scale that is 5.6 s, which a loaded machine still meets.
const quickScale = 0.8

// patience is the timeout of every wait.
var patience = modes.Pick(2*time.Minute, 5*time.Minute)

type group struct {
	t         testing.TB
	server    server
	namespace string // of the Lease
	scale     float64
	// programs take turns, so that the live members are mixed.
	programs []program
	objects  *objects
	members  []*member
	crashes  map[string]time.Time
}

func newGroup(t testing.TB, server server, objects *objects, programs ...program) *group {
	return &group{
		t: t, server: server, namespace: createNamespace(t), scale: quickScale, programs: programs, objects: objects,
		crashes: map[string]time.Time{},
	}
}

func (g *group) live() []*member {
	return slices.DeleteFunc(slices.Clone(g.members), func(m *member) bool { return m.isRetired })
}

func (g *group) liveIn(language string) []*member {
	return slices.DeleteFunc(g.live(), func(m *member) bool { return m.language != language })
}

// start adds a member in the language that has the fewest.
func (g *group) start(faults faults) *member {
	rarest := slices.MinFunc(g.programs, func(a, b program) int { return len(g.liveIn(a.language)) - len(g.liveIn(b.language)) })
	return g.startProgram(rarest, g.objects.namespace, faults)
}

// startProgram adds a member that reconciles the objects of a namespace.
func (g *group) startProgram(p program, namespace string, faults faults) *member {
	m := startMember(g.t, launch{
		program: p, args: []string{g.namespace, namespace, fmt.Sprint(g.scale)}, records: true,
		server: g.server, token: memberUser, namespace: g.namespace, faults: faults,
	})
	g.members = append(g.members, m)
	return m
}

// await polls a condition. It fails at once if a member has exited unasked.
func (g *group) await(description string, condition func() error) {
	g.t.Helper()
	g.awaitEvery(100*time.Millisecond, description, condition)
}

func (g *group) awaitEvery(interval time.Duration, description string, condition func() error) {
	g.t.Helper()
	deadline := time.Now().Add(patience)
	for {
		for _, m := range g.live() {
			if m.hasExited() {
				g.t.Fatalf("waiting for %s: %v exited with code %d:\n%s", description, m, m.ExitCode(), m.Tail())
			}
		}
		err := condition()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			for _, m := range g.live() {
				g.t.Logf("%v:\n%s", m, m.Tail())
			}
			g.t.Fatalf("waiting for %s: timed out after %s: %v", description, patience, err)
		}
		wait.Sleep(g.t.Context(), interval)
	}
}

// unless returns an error with the message if the condition is false.
func unless(condition bool, format string, args ...any) error {
	if condition {
		return nil
	}
	return fmt.Errorf(format, args...)
}

func (g *group) awaitStatus(m *member, description string, condition func(status) bool) {
	g.t.Helper()
	g.await(description, func() error { return unless(condition(m.current()), "%v", m) })
}

// awaitPolls waits until a member has read the Lease a number of times more.
func (g *group) awaitPolls(m *member, polls int) {
	g.t.Helper()
	want := m.proxy.recorded().leaseGets + polls
	g.await("reads of the Lease", func() error { return unless(m.proxy.recorded().leaseGets >= want, "%v", m) })
}

func (g *group) awaitExit(m *member, code int) {
	g.t.Helper()
	g.await("a member to exit", func() error { return unless(m.hasExited(), "%v is running:\n%s", m, m.Tail()) })
	if m.ExitCode() != code {
		g.t.Fatalf("%v exited with code %d, want %d:\n%s", m, m.ExitCode(), code, m.Tail())
	}
}

// table returns the latest slot table.
func (g *group) table() (latest history.Table) {
	for _, m := range g.members {
		if tables := m.proxy.recorded().tables; len(tables) > 0 && tables[len(tables)-1].Revision > latest.Revision {
			latest = tables[len(tables)-1]
		}
	}
	return latest
}

func (g *group) history() history.History {
	h := history.History{Deleted: g.objects.deletions()}
	for _, m := range g.members {
		m.addTo(&h)
	}
	slices.SortStableFunc(h.Reconciles, func(a, b history.Reconcile) int { return a.Start.Compare(b.Start) })
	slices.SortFunc(h.Tables, func(a, b history.Table) int { return cmp.Compare(a.Revision, b.Revision) })
	return h
}

// finish kills all members and returns the complete history.
func (g *group) finish() history.History {
	for _, m := range g.members {
		m.Kill()
		m.markStopped()
	}
	return g.history()
}

// awaitBalance waits until the live members, and no others, have equal shares of the slots open.
func (g *group) awaitBalance() {
	g.t.Helper()
	g.await("a balanced table", func() error {
		table, live := g.table(), g.live()
		open := 0
		for _, m := range live {
			s := m.current()
			if extra := s.Open - history.Slots/len(live); extra < 0 || extra > 1 || s.Open != table.Held[s.Name] {
				return fmt.Errorf("%v; the table is %v", m, table.Held)
			}
			open += s.Open
		}
		return unless(open == history.Slots && len(table.Held) == len(live), "the table is %v", table.Held)
	})
}

// settle waits for a balanced table, pauses the writer, and checks that no change was lost. The steps run before the writer
// continues.
func (g *group) settle(steps ...func(snapshot)) {
	g.t.Helper()
	g.awaitBalance()
	g.objects.writing.Lock()
	defer g.objects.writing.Unlock()
	var state snapshot
	g.awaitEvery(modes.Pick(200*time.Millisecond, time.Second), "every object to be reconciled", func() error {
		state = g.objects.list()
		return summarize(g.history().LostChanges(state.objects))
	})
	for _, step := range steps {
		step(state)
	}
}

// summarize joins the first few violations.
func summarize(violations []history.Violation) error {
	if len(violations) == 0 {
		return nil
	}
	errs := []error{fmt.Errorf("%d violations", len(violations))}
	for _, v := range violations[:min(len(violations), 5)] {
		errs = append(errs, v)
	}
	return errors.Join(errs...)
}

// grow starts members until there are count, and settles.
func (g *group) grow(count int) {
	g.t.Helper()
	if len(g.live()) >= count {
		return
	}
	for len(g.live()) < count {
		g.start(faults{})
	}
	g.settle()
}

// terminate sends SIGTERM.
func (g *group) terminate(m *member) {
	g.t.Helper()
	m.isRetired = true
	must(g.t, m.Signal(syscall.SIGTERM))
}

// leave stops members together. Each must take itself out of the table.
func (g *group) leave(members ...*member) {
	g.t.Helper()
	for _, m := range members {
		g.terminate(m)
	}
	for _, m := range members {
		g.awaitLeft(m)
	}
}

func (g *group) awaitLeft(m *member) {
	g.t.Helper()
	g.awaitExit(m, 0)
	if _, isListed := g.table().Held[m.current().Name]; isListed {
		g.t.Fatalf("%v has exited, but is in the table", m)
	}
}

// highest returns an object in the highest of a member's slots that has one. A member releases those slots first.
func (g *group) highest(m *member) string {
	table, owner := g.table(), m.current().Name
	name, highest := "", -1
	for _, object := range g.objects.permanent {
		if slot := history.SlotOf(object.UID); table.Owners[slot] == owner && slot > highest {
			name, highest = object.Name, slot
		}
	}
	return name
}

// The contents of a hold file. A reconcile in Rust can always be cancelled.
const (
	ignoresContext  = ""
	endsWithContext = "cancellable"
)

// block makes a reconcile of the member hang until the member's unblock is called.
func (g *group) block(m *member, manner string) {
	g.t.Helper()
	name := g.highest(m)
	file := filepath.Join(m.holds, name)
	must(g.t, os.WriteFile(file, []byte(manner), 0o600))
	must(g.t, g.objects.change(name))
	g.await("a blocked reconcile", func() error { return unless(m.isBlockedOn(name), "%v has not started on %s", m, name) })
	m.blockedAs = m.current().Name
	m.unblock = func() { must(g.t, os.Remove(file)) }
}

// awaitReconciles waits until a member has reconciled every permanent object of its slots.
func (g *group) awaitReconciles(m *member) {
	g.t.Helper()
	g.await("a member's first reconciles", func() error {
		var h history.History
		m.addTo(&h)
		returned := map[string]bool{}
		for _, r := range h.Reconciles {
			returned[r.Name] = returned[r.Name] || r.Returned
		}
		table, owner := g.table(), m.current().Name
		for _, object := range g.objects.permanent {
			if table.Owners[history.SlotOf(object.UID)] == owner && !returned[object.Name] {
				return fmt.Errorf("%v has not reconciled %s", m, object.Name)
			}
		}
		return nil
	})
}
