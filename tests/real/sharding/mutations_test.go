// The scenarios against a Go library with one safeguard taken out. The matching promise must fail.

package sharding

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"weir.dev/tests/real/sharding/internal/history"
)

// mutations replace one expression each in a copy of a file of controllers/go/sharding.
var mutations = []struct{ file, old, new string }{
	{"decide.go", `draining.minus(s.busy)`, `mutated("draining", draining, draining.minus(s.busy))`},
	{"informer.go", `options.ResourceVersion = ""`, `options.ResourceVersion = mutated("list", "0", "")`},
	{"member.go", `notify(opened)`, `mutated("enqueue", func(Slots) {}, notify)(opened)`},
}

// mutationSwitch lets one build serve all mutations.
const mutationSwitch = `package sharding

import "os"

func mutated[T any](name string, faulty, correct T) T {
	if os.Getenv("MUTATION") == name {
		return faulty
	}
	return correct
}
`

var buildMutant = sync.OnceValues(func() (program, error) {
	library := inCheckout("controllers/go/sharding")
	sources := map[string]string{"mutated.go": mutationSwitch}
	for _, m := range mutations {
		text, err := os.ReadFile(filepath.Join(library, m.file))
		if err != nil {
			return program{}, err
		}
		if count := strings.Count(string(text), m.old); count != 1 {
			return program{}, fmt.Errorf("%s has `%s` %d times; adapt the mutation to the source", m.file, m.old, count)
		}
		sources[m.file] = strings.Replace(string(text), m.old, m.new, 1)
	}
	replaced := map[string]string{}
	for file, text := range sources {
		replaced[filepath.Join(library, file)] = built("overlay/" + file)
		if err := writeFile(built("overlay/"+file), text); err != nil {
			return program{}, err
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replaced})
	if err == nil {
		err = writeFile(built("overlay.json"), string(overlay))
	}
	if err != nil {
		return program{}, err
	}
	// The two builds share their dependencies, which need not be compiled twice at once.
	if _, err := buildGoMember(); err != nil {
		return program{}, err
	}
	return buildMember(inCheckout("controllers/go"), "mutant", "-overlay", built("overlay.json"))
})

func mutantGroup(t *testing.T, mutation string) *group {
	t.Parallel()
	p, err := buildMutant()
	must(t, err)
	p.env = []string{"MUTATION=" + mutation}
	g := newGroup(t, gateOff, createObjects(t, 40, nil), p)
	firstStart(g)
	return g
}

func expectViolation(t *testing.T, promise history.Promise, violations []history.Violation) {
	t.Helper()
	found := slices.IndexFunc(violations, func(v history.Violation) bool { return v.Promise == promise })
	if found < 0 {
		t.Fatalf("the promise %q held; other violations: %v", promise, summarize(violations))
	}
	t.Log("as expected,", violations[found])
}

func TestWithoutDrainingASlotHasTwoOwners(t *testing.T) {
	g := mutantGroup(t, "draining")
	g.settle()
	stuckReconcile(g, g.live()[0])
	expectViolation(t, history.OneOwner, g.finish().Check())
}

func TestWithoutTheConsistentListATakeOverIsStale(t *testing.T) {
	g := mutantGroup(t, "list")
	g.settle()
	laggingServer(g, g.live()[0])
	expectViolation(t, history.FreshTakeOver, g.finish().Check())
}

func TestWithoutTheEnqueueOnOpeningChangesAreLost(t *testing.T) {
	g := mutantGroup(t, "enqueue")
	// A later change is reconciled, so the member is not merely slow.
	later := g.objects.permanent[0].Name
	must(t, g.objects.change(later))
	g.await("the later change", func() error {
		state := g.objects.list()
		changed := slices.DeleteFunc(state.objects, func(o history.Object) bool { return o.Name != later })
		return summarize(g.history().LostChanges(changed))
	})
	g.awaitPolls(g.live()[0], 3)
	expectViolation(t, history.NoLostChange, g.finish().LostChanges(g.objects.list().objects))
}
