// The benchmark of the heap and the received bytes of one member, by the size of its group.

package sharding

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"weir.dev/tests/real/sharding/internal/history"
)

const (
	fullObjects  = 20_000
	payloadBytes = 512
	// changedShare of the objects and of the children are updated once while the members watch.
	changedShare = 0.025
	// slowScale keeps the members within their deadline while their first lists saturate the machine.
	slowScale = 2
)

var groupSizes = []int{1, 4, 16}

// measured is a member whose cost counts. The others in its group hold slots, but watch an empty namespace.
type measured struct {
	*member
	group *group
	size  int
	// baseline is the heap after joining, without slots.
	baseline int
	heap     int // with its share, above the baseline
	objects  int
	received int
}

// BenchmarkMemberCost fails if a member receives or keeps more than 1.25/n of a sole member's bytes through weir.
// BENCH_OBJECTS sets a smaller number of objects for a trial, which is too noisy for that bound.
func BenchmarkMemberCost(b *testing.B) {
	count, err := strconv.Atoi(cmp.Or(os.Getenv("BENCH_OBJECTS"), strconv.Itoa(fullObjects)))
	if err != nil || count < 1 {
		b.Fatalf("BENCH_OBJECTS=%q is not a positive integer", os.Getenv("BENCH_OBJECTS"))
	}
	programs := []program{goMember(b), rustMember(b)}
	objects := createFamilies(b, count)
	fmt.Printf("\n%d objects with a child each. Bytes are in MB, and times n as a multiple of a sole member's.\n\n", count)
	fmt.Println("| Server | Library | Members | Objects | Baseline | Heap above it | × n | Received | × n |")
	fmt.Println("|---|---|---|---|---|---|---|---|---|")
	for _, server := range []server{throughWeir, gateOn} {
		members := measureCost(b, server, objects, programs)
		for _, p := range programs {
			var sole *measured
			for _, m := range members {
				if m.language != p.language {
					continue
				}
				sole = cmp.Or(sole, m)
				heap, received := float64(m.heap*m.size)/float64(sole.heap), float64(m.received*m.size)/float64(sole.received)
				fmt.Printf("| %s | %s | %d | %d | %.1f | %.1f | %.2f | %.1f | %.2f |\n", server, m.language, m.size, m.objects,
					float64(m.baseline)/1e6, float64(m.heap)/1e6, heap, float64(m.received)/1e6, received)
				if server == throughWeir && count >= fullObjects && max(heap, received) > 1.25 {
					b.Errorf("one %s member of %d has %.2f/n of the heap and %.2f/n of the bytes", m.language, m.size, heap, received)
				}
			}
		}
	}
}

// createFamilies creates objects with children that need no write.
func createFamilies(t testing.TB, count int) *objects {
	o := createObjects(t, count, func() map[string]string { return map[string]string{"payload": randomText(payloadBytes)} })
	inParallel(t, count, func(i int) error {
		owner := o.permanent[i]
		_, err := admin.CoreV1().Secrets(o.namespace).Create(t.Context(), &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{
				Name:        owner.Name,
				Annotations: map[string]string{"have": "0"},
				OwnerReferences: []metav1.OwnerReference{
					{APIVersion: "v1", Kind: "ConfigMap", Name: owner.Name, UID: types.UID(owner.UID), Controller: new(true)},
				},
			},
			Data: map[string][]byte{"payload": []byte(randomText(payloadBytes))},
		}, metav1.CreateOptions{})
		return err
	})
	return o
}

// measureCost runs groups of every size at once over the same objects. It returns the members by rising size.
func measureCost(t testing.TB, server server, objects *objects, programs []program) []*measured {
	members := startMeasured(t, server, objects, programs)
	// All members join while the placeholder has the slots, so each claims its share in one step, and lists once.
	for _, m := range members {
		m.group.awaitStatus(m.member, "a member to join", func(s status) bool { return s.Joined })
		used, err := m.measure()
		must(t, err)
		m.baseline = used.Heap
		// The reads without a selector check the member's permissions.
		if slices.ContainsFunc(m.proxy.recorded().reads, func(r read) bool { return r.hasSelector }) {
			t.Fatalf("%v had slots before its baseline was taken; the machine is too busy", m.member)
		}
	}
	for _, m := range members {
		m.group.awaitBalance()
	}
	inParallel(t, int(changedShare*float64(len(objects.permanent))), func(i int) error {
		name := objects.permanent[i].Name
		return cmp.Or(objects.annotate(primaries, name, "noise"), objects.annotate(children, name, "noise"))
	})
	state := objects.list()
	for _, m := range members {
		m.awaitIdle(state)
	}
	for _, m := range members {
		used, err := m.measure()
		must(t, err)
		if want, _ := state.share(m.group.table(), m.current().Name); used.Objects != want || used.Children != want {
			t.Fatalf("%v has %+v, want %d objects and as many children", m.member, used, want)
		}
		recorded := m.proxy.recorded()
		m.heap, m.objects, m.received = used.Heap-m.baseline, used.Objects, recorded.received
		for _, r := range recorded.reads {
			if r.status == http.StatusOK && r.hasSelector && r.fromMirror != (server == throughWeir) {
				t.Fatalf("the wrong server answered %v: %+v", m.member, r)
			}
		}
	}
	for _, m := range members {
		m.group.finish()
	}
	return members
}

func startMeasured(t testing.TB, server server, objects *objects, programs []program) (members []*measured) {
	for _, size := range groupSizes {
		var g *group
		for _, p := range programs {
			if g == nil || len(g.members) == size {
				g = newGroup(t, server, objects)
				g.scale = slowScale
			}
			members = append(members, &measured{member: g.startProgram(p, objects.namespace, faults{}), group: g, size: size})
		}
		for len(g.members) < size {
			g.startProgram(programs[len(programs)-1], g.namespace, faults{})
		}
	}
	return members
}

// awaitIdle waits until the member has reconciled the latest state of its share.
func (m *measured) awaitIdle(state snapshot) {
	table, name := m.group.table(), m.current().Name
	share := slices.DeleteFunc(slices.Clone(state.objects), func(o history.Object) bool { return table.Owners[history.SlotOf(o.UID)] != name })
	m.group.awaitEvery(time.Second, "a member to catch up", func() error { return summarize(m.group.history().LostChanges(share)) })
}
