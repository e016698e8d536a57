// The benchmark of a replica's heap and received bytes, against those of the unsharded leader.

package jobset

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/version"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/replicas"
)

const (
	fullSets = 500
	// benchPatience ends the wait for thousands of writes.
	benchPatience = 15 * time.Minute
	// collections is the number of garbage collections over which the least live heap is taken. Each counts the garbage that is
	// allocated while it marks, and a sync.Pool takes two to empty.
	collections = 4
)

// goals are the highest ratios of heap and bytes that a replica should have through weir.
var goals = map[variant]string{onlyChildren: "0.4; 0.6", owned: "1; 1.2"}

// cost has a figure for each replica, in bytes.
type cost struct{ heap, received []float64 }

// column is the costs on one server.
type column struct {
	title string
	costs map[variant]cost
}

// BenchmarkJobSetCost prints a table. BENCH_OBJECTS sets a smaller number of JobSets for a trial.
func BenchmarkJobSetCost(b *testing.B) {
	count := min(fullSets, modes.Count(b, "BENCH_OBJECTS", fullSets, fullSets))
	if count < 1 {
		b.Fatalf("BENCH_OBJECTS=%d is not positive", count)
	}
	var columns []column
	b.Run("weir", func(b *testing.B) {
		s := newSite(b, `{"level":"None"}`)
		s.startWeir(b)
		columns = append(columns, column{"through weir, on " + s.version(b), measureAll(b, s, count)})
	})
	b.Run("newest", func(b *testing.B) {
		must(runScript("install-newest.sh"))(b)
		b.Setenv("WEIR_RELEASE", "newest")
		s := newSite(b, `{"level":"None"}`)
		columns = append(columns, column{"without weir, on " + s.version(b), measureAll(b, s, count)})
	})
	printCosts(count, columns)
}

func (s *site) version(t testing.TB) string {
	t.Helper()
	var info version.Info
	check(t, json.Unmarshal(s.admin.Get(t, "/version").Body, &info))
	return info.GitVersion
}

// workload is JobSets of which every second is suspended. So each variant's edits are as many suspensions as resumptions.
type workload struct {
	*site
	isSuspended []bool
}

// measureAll runs the variants one after another over the same objects.
func measureAll(t testing.TB, s *site, count int) map[variant]cost {
	w := newWorkload(t, s, count)
	costs := map[variant]cost{}
	for _, v := range variants {
		costs[v] = w.measure(t, v)
	}
	return costs
}

// newWorkload suspends all JobSets at first, so that all have the condition that an edit changes.
func newWorkload(t testing.TB, s *site, count int) *workload {
	w := &workload{site: s, isSuspended: slices.Repeat([]bool{true}, count)}
	o := s.startOperator(t, unsharded)
	for i := range count {
		must(s.create(t.Context(), setName(i), true))(t)
	}
	w.awaitStatus(t, o)
	for i := 0; i < count; i += 2 {
		w.edit(t, i)
	}
	w.awaitStatus(t, o)
	w.retire(t, o)
	return w
}

func setName(index int) string { return fmt.Sprintf("set-%03d", index) }

func (w *workload) edit(t testing.TB, index int) {
	w.isSuspended[index] = !w.isSuspended[index]
	check(t, w.setSuspended(t.Context(), setName(index), w.isSuspended[index]))
}

// awaitStatus waits until each JobSet's status shows that its Jobs have followed the last edit.
func (w *workload) awaitStatus(t testing.TB, o *operator) {
	want := descriptions{}
	for i, isSuspended := range w.isSuspended {
		jobs := 0
		if isSuspended {
			jobs = jobsPerSet
		}
		want[setName(i)] = fmt.Sprint(isSuspended, jobs)
	}
	o.await(t, "the Jobs to follow their JobSets", benchPatience, func() error {
		got := descriptions{}
		for _, set := range must(list[jobSet](t.Context(), w.site, jobSetsPath))(t) {
			_, jobs := set.jobCounts()
			got[set.Name] = fmt.Sprint(set.isSuspended(), jobs)
		}
		return compare(got, want)
	})
}

// retire stops an operator, and saves the next one the wait for its election's Lease to expire.
func (w *workload) retire(t testing.TB, o *operator) {
	o.stop(t)
	check(t, w.delete(t.Context(), "/apis/coordination.k8s.io/v1/namespaces/"+namespace+"/leases/"+electionLease, metav1.DeletePropagationBackground))
}

func (w *workload) measure(t testing.TB, v variant) cost {
	o := w.startOperator(t, v)
	o.awaitBalance(t)
	o.awaitIdle(t, len(w.isSuspended))

	started := time.Now()
	before := o.receivedBytes()
	for i := range w.isSuspended {
		w.edit(t, i)
	}
	w.awaitStatus(t, o)
	reconciles := o.awaitIdle(t, 0)
	c := cost{received: o.receivedBytes()}
	t.Logf("%s: the edits took %.0f s; %d reconciles since the start", v, time.Since(started).Seconds(), reconciles)

	for i, r := range o.replicas {
		c.received[i] -= before[i]
		c.heap = append(c.heap, r.liveHeap(t))
	}
	w.retire(t, o)
	return c
}

// awaitIdle waits until the replicas have made the least number of reconciles, and none between two polls. It returns the number.
func (o *operator) awaitIdle(t testing.TB, least int) int {
	last := -1
	o.await(t, "the reconciles to end", benchPatience, func() error {
		reconciles, pending := 0, 0.0
		for _, r := range o.replicas {
			metrics, err := cluster.ScrapeMetrics(t.Context(), r.scraper)
			if err != nil {
				return err
			}
			reconciles += int(metrics.Sum("controller_runtime_reconcile_total"))
			pending += metrics.Sum("workqueue_depth") + metrics.Sum("controller_runtime_active_workers")
		}
		isIdle := reconciles == last && reconciles >= least && pending == 0
		last = reconciles
		if !isIdle {
			return fmt.Errorf("%d reconciles have ended, and %.0f are pending", reconciles, pending)
		}
		return nil
	})
	return last
}

// receivedBytes returns what each replica's TCP connections have delivered so far.
func (o *operator) receivedBytes() []float64 {
	var received []float64
	for _, r := range o.replicas {
		received = append(received, float64(r.relay.Link("").RelayedBytes(cluster.ToClient)))
	}
	return received
}

// liveHeap scrapes the replica until the scrapes' garbage has caused some collections. The unchanged JobSet cannot be asked for one.
func (r *replica) liveHeap(t testing.TB) float64 {
	const (
		cycles = "go_gc_cycles_total_gc_cycles_total"
		live   = "go_gc_heap_live_bytes"
	)
	first := must(cluster.ScrapeMetrics(t.Context(), r.scraper))(t)
	if !first.Has(cycles) || !first.Has(live) {
		t.Fatalf("%s lacks the metric %s or %s", r.Name, cycles, live)
	}
	least := math.Inf(1)
	for deadline := time.Now().Add(benchPatience); time.Now().Before(deadline); {
		metrics := must(cluster.ScrapeMetrics(t.Context(), r.scraper))(t)
		done := metrics[cycles] - first[cycles]
		// The first collection to end may have begun during the edits.
		if done > 1 {
			least = min(least, metrics[live])
		}
		if done > collections {
			return least
		}
	}
	t.Fatalf("%s has not collected its garbage within %s", r.Name, benchPatience)
	return 0
}

func printCosts(count int, columns []column) {
	if len(columns) == 0 {
		return
	}
	fmt.Printf("\n%d JobSets with %d Jobs and %[1]d Services, and %[1]d edits. Figures are in MB, and then as a ratio to the unsharded leader.\n\n",
		count, count*jobsPerSet)
	header := []string{"Process"}
	for _, c := range columns {
		header = append(header, "Heap "+c.title, "Received")
	}
	printRow(append(header, "Goal through weir"))
	fmt.Println(strings.Repeat("|---", len(header)+1) + "|")
	for _, v := range variants {
		row := []string{fmt.Sprintf("each of %d replicas with `%s`", groupSize, v)}
		if v == unsharded {
			row[0] = "the unsharded leader"
		}
		for _, c := range columns {
			leader := c.costs[unsharded]
			row = append(row, replicas.Megabytes(c.costs[v].heap, leader.heap[0]), replicas.Megabytes(c.costs[v].received, leader.received[0]))
		}
		printRow(append(row, goals[v]))
	}
}

func printRow(cells []string) { fmt.Printf("| %s |\n", strings.Join(cells, " | ")) }
