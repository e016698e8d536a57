// The benchmark of a Rust replica's memory and received bytes, against those of the unsharded leader.

package sharding

import (
	"crypto/rand"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/replicas"
	"weir.dev/tests/real/internal/wait"
)

const (
	largeOwners    = 30
	largeChildren  = 1500
	largeBytes     = 20_000
	editedChildren = 500
	// idleBytes is more than a replica receives for its Lease within idleInterval.
	idleBytes    = 15_000
	idleInterval = 2 * time.Second
)

// leaderRows are the modes of tests/examples/measured_operator.rs. A sharded one is compared with the leader above it.
var leaderRows = []struct {
	title, mode string
	replicas    int
}{
	{"the unsharded leader with `owns`", "unsharded-owns", 1},
	{"each of 3 replicas with `owns`", "owns", 3},
	{"the unsharded leader with a store of children", "unsharded-store", 1},
	{"each of 3 replicas with `owned`", "owned", 3},
	{"each of 3 replicas with `controlled`", "controlled", 3},
}

// relayed is a process that reaches its server through a TCP relay of its own.
type relayed struct {
	*cluster.Process
	relay *cluster.Relay
}

func BenchmarkLeaderCost(b *testing.B) {
	version, err := admin.Discovery().ServerVersion()
	must(b, err)
	objects := createLargeFamilies(b)
	fmt.Printf("\n%d objects with %d children of %d kB, and %d edits, on %s. Figures are in MB, and then as a ratio to the leader.\n\n",
		largeOwners, largeChildren, largeBytes/1000, editedChildren, version.GitVersion)
	table := []string{"| Process | Memory through weir | Received | Memory without weir | Received |", "|---|---|---|---|---|"}
	leaders := map[server][2][]float64{}
	for _, row := range leaderRows {
		cells := []string{row.title}
		for _, server := range []server{throughWeir, gateOn} {
			figures := measureReplicas(b, server, objects, row.mode, row.replicas)
			if row.replicas == 1 {
				leaders[server] = figures
			}
			for i, values := range figures {
				cells = append(cells, replicas.Megabytes(values, leaders[server][i][0]))
			}
		}
		table = append(table, "| "+strings.Join(cells, " | ")+" |")
	}
	fmt.Println(strings.Join(table, "\n"))
}

// randomText does not shrink to nothing in a compressed response.
func randomText(size int) string {
	var text strings.Builder
	for text.Len() < size {
		text.WriteString(rand.Text())
	}
	return text.String()[:size]
}

func createLargeFamilies(t testing.TB) *objects {
	o := createObjects(t, largeOwners, nil)
	inParallel(t, largeChildren, func(i int) error {
		owner := o.permanent[i%largeOwners]
		reference := metav1.OwnerReference{APIVersion: "v1", Kind: "ConfigMap", Name: owner.Name, UID: types.UID(owner.UID), Controller: new(true)}
		_, err := admin.CoreV1().Secrets(o.namespace).Create(t.Context(), &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("child-", i), OwnerReferences: []metav1.OwnerReference{reference}},
			Data:       map[string][]byte{"payload": []byte(randomText(largeBytes))},
		}, metav1.CreateOptions{})
		return err
	})
	return o
}

// measureReplicas returns each replica's resident anonymous memory, and the bytes that it has received since its start.
func measureReplicas(t testing.TB, server server, objects *objects, mode string, count int) (figures [2][]float64) {
	var replicas []relayed
	for range count {
		replicas = append(replicas, startRelayed(t, server, objects.namespace, mode))
	}
	awaitReconciles(t, replicas, 1)
	inParallel(t, editedChildren, func(i int) error { return objects.annotate(children, fmt.Sprint("child-", i), "noise") })
	awaitReconciles(t, replicas, 2)
	for _, r := range replicas {
		figures[0] = append(figures[0], r.memory(t))
		figures[1] = append(figures[1], r.received())
	}
	for _, r := range replicas {
		r.Kill()
	}
	// The next group must start together too, so that each of its members lists once.
	if count > 1 {
		must(t, admin.CoordinationV1().Leases(objects.namespace).Delete(t.Context(), groupName, metav1.DeleteOptions{}))
	}
	return figures
}

func startRelayed(t testing.TB, server server, namespace, mode string) relayed {
	relay, err := cluster.NewRelay()
	must(t, err)
	t.Cleanup(relay.Close)
	relay.SetTarget(strings.TrimPrefix(server.endpoint().URL, "https://"))
	l := launch{program: rustExample(t, "measured_operator"), args: []string{mode}, token: memberUser, namespace: namespace}
	name := mode + "-" + rand.Text()
	process, err := cluster.StartProcess(name, plane.Dir, l.command(t, name, client.Endpoint{URL: "https://" + relay.Addr(), CA: server.endpoint().CA}))
	must(t, err)
	t.Cleanup(process.Kill)
	return relayed{process, relay}
}

func (r relayed) received() float64 { return float64(r.relay.Link("").RelayedBytes(cluster.ToClient)) }

func (r relayed) memory(t testing.TB) float64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", r.PID()))
	must(t, err)
	kibibytes, err := strconv.ParseFloat(string(regexp.MustCompile(`RssAnon:\s*(\d+)`).FindSubmatch(status)[1]), 64)
	must(t, err)
	return kibibytes * 1024
}

// awaitReconciles waits until each object has been reconciled so many times, and no replica receives objects any more.
func awaitReconciles(t testing.TB, replicas []relayed, times int) {
	must(t, wait.Within(patience, func() error {
		var output string
		var growth float64
		for _, r := range replicas {
			growth -= r.received()
		}
		wait.Sleep(t.Context(), idleInterval)
		for _, r := range replicas {
			growth += r.received()
			text, err := os.ReadFile(r.Log)
			must(t, err)
			output += string(text)
		}
		for i := range largeOwners {
			if strings.Count(output, fmt.Sprintf("reconciled object-%d\n", i)) < times {
				return fmt.Errorf("object-%d is not reconciled:\n%s", i, replicas[0].Tail())
			}
		}
		return unless(growth < float64(idleBytes*len(replicas)), "the replicas still receive objects")
	}))
}
