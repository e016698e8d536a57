// An operator with the habits of public ones is rolled out over its unsharded release, and rolled back.

package sharding

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/manual"
	"weir.dev/tests/real/sharding/internal/history"
)

// perRole is the number of ConfigMaps for each controller of controllers/go/internal/operator, and for none.
const perRole = 10

func TestOperatorIsRolledOutAndBack(t *testing.T) {
	t.Parallel()
	operator, err := goBuild(inCheckout("controllers/go"), "habits", "./internal/operator")
	must(t, err)
	g := newGroup(t, throughWeir, nil)
	g.createLeaseAsForEnvtest()
	for _, role := range []string{"cluster", "backup", "hidden"} {
		inParallel(t, perRole, func(i int) error {
			object := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint(role, "-", i), Labels: map[string]string{"role": role}}}
			_, err := admin.CoreV1().ConfigMaps(g.namespace).Create(t.Context(), object, metav1.CreateOptions{})
			return err
		})
	}
	start := func(release string) *member {
		m := startMember(t, launch{
			program: operator, args: []string{release, g.namespace, fmt.Sprint(g.scale)}, records: true,
			server: g.server, token: memberUser, namespace: g.namespace,
		})
		g.members = append(g.members, m)
		return m
	}

	old := start("unsharded")
	g.awaitMoreReconciles(old)
	sharded := []*member{start("sharded"), start("sharded")}
	for _, m := range sharded {
		g.awaitStatus(m, "readiness beside the unsharded leader", func(s status) bool { return s.Joined })
	}
	g.awaitMoreReconciles(old)
	g.leave(old)
	g.awaitBalance()
	g.deleteClusters()

	back := start("unsharded")
	g.leave(sharded[0])
	g.awaitStatus(sharded[1], "every slot", func(s status) bool { return s.Open == history.Slots })
	g.awaitMoreReconciles(sharded[1])
	g.leave(sharded[1])
	g.awaitMoreReconciles(back)

	releases := [][]history.Reconcile{reconcilesOf(old), reconcilesOf(sharded...), reconcilesOf(back)}
	for i := range 2 {
		last := slices.MaxFunc(releases[i], func(a, b history.Reconcile) int { return a.End.Compare(b.End) })
		first := slices.MinFunc(releases[i+1], func(a, b history.Reconcile) int { return a.Start.Compare(b.Start) })
		if last.End.After(first.Start) {
			t.Errorf("two releases worked at once: %v and %v", last, first)
		}
		g.logTimed("seconds between two releases", first.Start.Sub(last.End).Seconds())
	}
	if i := slices.IndexFunc(releases[1], func(r history.Reconcile) bool { return strings.HasPrefix(r.Name, "hidden") }); i >= 0 {
		t.Errorf("the predicates did not hide %v", releases[1][i])
	}
}

// createLeaseAsForEnvtest creates the group's Lease with the table that the guide shows.
func (g *group) createLeaseAsForEnvtest() {
	page, err := manual.Read(guide)
	must(g.t, err)
	table := regexp.MustCompile("\"(weir.dev/slots)\": `(.*?)`").FindStringSubmatch(page)
	if table == nil {
		g.t.Fatal("the guide has no Lease for envtest")
	}
	lease := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: groupName, Annotations: map[string]string{table[1]: table[2]}}}
	_, err = admin.CoordinationV1().Leases(g.namespace).Create(g.t.Context(), lease, metav1.CreateOptions{})
	must(g.t, err)
}

func reconcilesOf(members ...*member) []history.Reconcile {
	var h history.History
	for _, m := range members {
		m.addTo(&h)
	}
	return h.Reconciles
}

// awaitMoreReconciles lasts some seconds, since each backup is reconciled five times a second.
func (g *group) awaitMoreReconciles(m *member) {
	g.t.Helper()
	want := len(reconcilesOf(m)) + 15*perRole
	g.await("reconciles", func() error { return unless(len(reconcilesOf(m)) >= want, "%v:\n%s", m, m.Tail()) })
}

// deleteClusters waits until the operator has removed the finalizers of their children. No garbage collector runs, so the
// children do not change, and the deletion alone must cause the call.
func (g *group) deleteClusters() {
	g.t.Helper()
	awaitFinalizers := func(want int) {
		g.await("the children's finalizers", func() error {
			list, err := admin.CoreV1().Secrets(g.namespace).List(g.t.Context(), metav1.ListOptions{})
			must(g.t, err)
			held := slices.DeleteFunc(list.Items, func(s corev1.Secret) bool { return len(s.Finalizers) == 0 })
			return unless(len(held) == want, "%d children have a finalizer, want %d", len(held), want)
		})
	}
	awaitFinalizers(perRole)
	clusters := metav1.ListOptions{LabelSelector: "role=cluster"}
	must(g.t, admin.CoreV1().ConfigMaps(g.namespace).DeleteCollection(g.t.Context(), metav1.DeleteOptions{}, clusters))
	awaitFinalizers(0)
}
