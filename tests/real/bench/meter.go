// The run of one row of the defaults subcommand: its writes, and the CPU time that each side uses.

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

const (
	// settleStep exceeds a scheduler tick, after which a running thread's time appears in its process's clock.
	settleStep = 5 * time.Millisecond
	// settleLimit ends the wait for a process that stays busy after a response.
	settleLimit = 500 * time.Millisecond
)

// cpuInterval is a side's CPU time in one turn.
type cpuInterval struct {
	start, end time.Time
	cpu        time.Duration
}

// cpuSpan is a side's turns of one kind.
type cpuSpan []cpuInterval

// net returns the CPU seconds beyond those of an idle process that uses this many cores.
func (s cpuSpan) net(idleCores float64) (used float64) {
	for _, i := range s {
		used += i.cpu.Seconds() - idleCores*i.end.Sub(i.start).Seconds()
	}
	return used
}

// tally is one side's costs in one row.
type tally struct {
	*target
	served cpuSpan
	// unwatched has as many writes as served, but no deliveries. It is empty in rows that do not subtract the writes.
	unwatched     cpuSpan
	responses     int // lists, or events times their watchers
	wireBytes     int // of all responses, in the rows that count them
	loopbackBytes int // of the whole machine during those responses
	delays        latencies
	writeTimes    latencies // of the writes behind the delays
	resumed       int       // watches that the server ended
	idleCores     float64
	readsBefore   replicaReads
	// void is the first reason why the figure does not count.
	void error
}

func (t *tally) fail(err error) { t.void = cmp.Or(t.void, err) }

// each returns the CPU seconds for one response.
func (t *tally) each() float64 {
	return (t.served.net(t.idleCores) - t.unwatched.net(t.idleCores)) / float64(t.responses)
}

// rowRun is the state and the result of one row.
type rowRun struct {
	cpuRow
	bed     *testbed
	writer  *client.Client
	tallies []*tally
}

func (b *testbed) newRowRun(row cpuRow, targets []*target) *rowRun {
	r := &rowRun{cpuRow: row, bed: b, writer: newClient(b.upstream.endpoint, cluster.AdminToken)}
	for _, t := range targets {
		r.tallies = append(r.tallies, &tally{target: t, void: t.startErr})
	}
	return r
}

// live returns the sides that are not void.
func (r *rowRun) live() []*tally {
	return slices.DeleteFunc(slices.Clone(r.tallies), func(t *tally) bool { return t.void != nil })
}

// tally returns a side's costs, or nil if the row does not have that side.
func (r *rowRun) tally(name string) *tally {
	if n := slices.IndexFunc(r.tallies, func(t *tally) bool { return t.name == name }); n >= 0 {
		return r.tallies[n]
	}
	return nil
}

// awaitMirrors waits until each weir has the mirror that the row reads.
func (r *rowRun) awaitMirrors(ctx context.Context, resource, accept string) {
	live := r.live()
	_ = inParallel(len(live), -1, func(n int) error { // a failure voids its side only
		if t := live[n]; t.weir != nil {
			t.fail(t.awaitMirror(ctx, resource, accept))
		}
		return nil
	})
}

// writeCount makes each write differ from all earlier ones. A patch without a change would create no event.
var writeCount atomic.Int64

// write changes the filled object with this number, and returns its new resourceVersion.
func (r *rowRun) write(ctx context.Context, resource string, number int) (string, error) {
	return annotate(ctx, r.writer, fmt.Sprintf("%s/%s-%07d", filledCollection(resource, number), strings.TrimSuffix(resource, "s"), number))
}

// annotate changes an object, and returns its new resourceVersion.
func annotate(ctx context.Context, writer *client.Client, path string) (string, error) {
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{"bench.weir.dev/number":"%d"}}}`, writeCount.Add(1))
	response, err := writer.Write(ctx, http.MethodPatch, path, patch)
	if err != nil {
		return "", err
	}
	var object metav1.PartialObjectMetadata
	err = json.Unmarshal(response.Body, &object)
	return object.ResourceVersion, err
}

// filledCollection returns the path of the collection in which `weir bench fill` puts the object with this number.
func filledCollection(resource string, number int) string {
	return fmt.Sprintf("/api/v1/namespaces/weir-bench-%04d/%s", number%filledNamespaces, resource)
}

// afterWarmUp measures load with count repetitions. A profile comes from further ones, because sampling makes every
// context switch more expensive.
func (r *rowRun) afterWarmUp(ctx context.Context, count int, load func(count int) error) error {
	if err := r.begin(ctx); err != nil {
		return err
	}
	count = scale(r.bed.settings, count)
	if err := load(count); err != nil || r.bed.profiles == "" || len(r.bounds) == 0 {
		return err
	}
	if err := r.profile(ctx, func() error { return load(max(1, count/2)) }); err != nil {
		fmt.Fprintf(os.Stderr, "%s: no profile: %v\n", r.title, err)
	}
	return nil
}

// begin forgets the costs so far, and measures each side's idle cost.
func (r *rowRun) begin(ctx context.Context) error {
	const samples = 5
	live := r.live()
	settle(live, 10*settleLimit)
	idle := make([][]float64, len(live))
	for range samples {
		start, before := time.Now(), readClocks(live)
		if err := sleep(ctx, scale(r.bed.settings, 250*time.Millisecond)); err != nil {
			return err
		}
		for n, after := range readClocks(live) {
			idle[n] = append(idle[n], (after-before[n]).Seconds()/time.Since(start).Seconds())
		}
	}
	for n, t := range live {
		// The median leaves out a garbage collection that earlier requests caused.
		slices.Sort(idle[n])
		*t = tally{target: t.target, idleCores: idle[n][samples/2], void: t.void}
		if t.hasReplicaMetrics() {
			var err error
			t.readsBefore, err = t.replicaReads(ctx)
			t.fail(err)
		}
	}
	return nil
}

// checkReplicas voids a sharded side whose bytes came from the wrong replica.
func (r *rowRun) checkReplicas(ctx context.Context) {
	for _, t := range r.live() {
		if t.hasReplicaMetrics() {
			reads, err := t.replicaReads(ctx)
			t.fail(cmp.Or(err, reads.checkSince(t.readsBefore, t.name)))
		}
	}
}

// finish voids the sides without a figure.
func (r *rowRun) finish() {
	for _, t := range r.live() {
		if t.responses == 0 || t.each() <= 0 {
			t.fail(errors.New("the cost is too small to tell from that of the writes and of an idle process"))
		}
	}
}

// err returns the reasons for the row's void figures.
func (r *rowRun) err() error {
	var errs []error
	for _, t := range r.tallies {
		if t.void != nil {
			errs = append(errs, fmt.Errorf("%s, %s: %w", r.title, t.name, t.void))
		}
	}
	return errors.Join(errs...)
}

func whileServing(t *tally) *cpuSpan   { return &t.served }
func whileUnwatched(t *tally) *cpuSpan { return &t.unwatched }

// meterSides adds the CPU time that the sides use during load, and until they are quiet again, to one of their spans.
func meterSides(sides []*tally, span func(*tally) *cpuSpan, load func() error) error {
	start, before := time.Now(), readClocks(sides)
	err := load()
	after := settle(sides, settleLimit)
	end := time.Now()
	for n, t := range sides {
		*span(t) = append(*span(t), cpuInterval{start, end, after[n] - before[n]})
	}
	return err
}

// settle waits until no side uses a tenth of a core beyond its idle cost, and returns their clocks.
func settle(sides []*tally, limit time.Duration) []time.Duration {
	clocks := readClocks(sides)
	for deadline := time.Now().Add(limit); ; {
		time.Sleep(settleStep)
		earlier := clocks
		clocks = readClocks(sides)
		isQuiet := true
		for n, t := range sides {
			isQuiet = isQuiet && (clocks[n]-earlier[n]).Seconds()/settleStep.Seconds() < t.idleCores+0.1
		}
		if isQuiet || time.Now().After(deadline) {
			return clocks
		}
	}
}

// readClocks returns the CPU time of each side's processes. A process that has exited voids its side.
func readClocks(sides []*tally) []time.Duration {
	clocks := make([]time.Duration, len(sides))
	for n, t := range sides {
		used, err := cpuClock(t.pids...)
		clocks[n] = used
		t.fail(err)
	}
	return clocks
}
