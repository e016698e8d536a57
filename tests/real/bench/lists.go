// Consistent lists. The requests are sent from here, because `weir bench lists` cannot stop after the first
// page, randomize its send times, or count responses by proof.

package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"weir.dev/tests/real/cluster"
)

const (
	// turnDuration is how long one variant is measured before the next.
	turnDuration = 2 * time.Second
	pageSize     = 500
)

// variant is a server and a consistency mode. Lists that may be stale are the baseline for the cost of a proof.
type variant int

// The variants, in the order of their turns.
const (
	weirConsistent variant = iota
	apiserverConsistent
	weirStale
	apiserverStale
	variants
)

// listCase is one kind of list of a busy or quiet resource, and its results.
type listCase struct {
	resource   string
	objects    int
	firstPage  bool
	sequential bool // one list a turn, because each is slow
	busy       bool // the writes go to this resource

	samples   [variants]*samples
	turns     [variants][]turn
	idleTurns []usage // one a round, with the writes but without lists
	writeRate float64
}

type turn struct {
	usage
	lists int
}

// listCases returns the cases that BENCH_PARTS selects.
func (s settings) listCases() (cases []*listCase) {
	for _, c := range []listCase{
		{resource: "services", objects: serviceCount},
		{resource: "secrets", objects: secretCount},
		{resource: "configmaps", objects: s.objects, firstPage: true},
		{resource: "configmaps", objects: s.objects, sequential: true},
	} {
		for _, c.busy = range []bool{true, false} {
			if selected := c; s.parts.MatchString(c.title()) {
				cases = append(cases, &selected)
			}
		}
	}
	return cases
}

func (c *listCase) title() string {
	title := thousands(c.objects)
	if c.firstPage {
		title += fmt.Sprint(", first ", pageSize)
	} else if c.sequential {
		title += ", all"
	}
	if c.busy {
		return title + ", busy"
	}
	return title + ", quiet"
}

func (c *listCase) path(v variant) string {
	path := "/api/v1/" + c.resource
	stale := v == weirStale || v == apiserverStale
	switch {
	case c.firstPage && stale: // resourceVersion=0 would ignore the limit
		return fmt.Sprintf("%s?limit=%d&resourceVersion=1&resourceVersionMatch=NotOlderThan", path, pageSize)
	case c.firstPage:
		return fmt.Sprintf("%s?limit=%d", path, pageSize)
	case stale:
		return path + "?resourceVersion=0"
	}
	return path
}

// schedule returns the send times of a round's turns. They are a Poisson process, because a fixed interval
// would synchronize with the apiserver's 100 ms timer.
func (c *listCase) schedule(rate, round int) (offsets []time.Duration) {
	if c.sequential {
		return []time.Duration{0}
	}
	if c.firstPage { // a page of the large collection costs the apiserver tens of milliseconds
		rate = max(1, rate/4)
	}
	random := rand.New(rand.NewPCG(uint64(round), 0))
	interval := func() time.Duration { return time.Duration(random.ExpFloat64() * float64(time.Second) / float64(rate)) }
	for offset := interval(); offset < turnDuration; offset += interval() {
		offsets = append(offsets, offset)
	}
	return offsets
}

func (b *testbed) measureLists(ctx context.Context, weir *cluster.Weir) error {
	var pools [variants]clientPool
	for v := range variants {
		pools[v] = b.newPool(weir, v == apiserverConsistent || v == apiserverStale, "weir-bench/lists", 4)
		defer pools[v].close()
	}
	cases := b.listCases()
	var errs []error
	for _, c := range cases {
		written := unmirrored
		if c.busy {
			written = c.resource
		}
		var err error
		if c.writeRate, err = b.withWrites(ctx, written, func() error { return b.alternate(ctx, weir, c, pools) }); err != nil {
			return fmt.Errorf("%s: %w", c.title(), err)
		}
		for v := range variants {
			errs = append(errs, c.samples[v].err(c.path(v)))
		}
	}
	b.printLists(cases)
	return errors.Join(errs...)
}

// alternate runs rounds of one turn for each variant and one idle turn.
func (b *testbed) alternate(ctx context.Context, weir *cluster.Weir, c *listCase, pools [variants]clientPool) error {
	for v := range variants {
		c.samples[v] = newSamples()
		_, _ = get(ctx, pools[v].pick(0), c.path(v), nil) // warms up the connection and the authorization cache
	}
	if err := sleep(ctx, time.Second); err != nil {
		return err
	}
	for round := range max(1, int(b.listDuration/turnDuration)) {
		schedule := c.schedule(b.listRate, round)
		for v := range variants {
			used, err := b.meter(weir, func() error {
				return sendOpenLoop(ctx, schedule, func(n int, due time.Time) {
					header, err := get(ctx, pools[v].pick(n), c.path(v), nil)
					c.samples[v].record(due, header, err)
				})
			})
			if err != nil {
				return err
			}
			c.turns[v] = append(c.turns[v], turn{used, len(schedule)})
		}
		idle, err := b.meter(weir, func() error { return sleep(ctx, turnDuration) })
		if err != nil {
			return err
		}
		c.idleTurns = append(c.idleTurns, idle)
	}
	return nil
}

// goal describes the case's latency goal and reports whether it is met. At the benchmark's rates, a list waits up to
// 200 ms to share a probe with others.
func (c *listCase) goal() (string, bool) {
	const margin = 200 * time.Millisecond
	weir, apiserver := c.samples[weirConsistent].latency, c.samples[apiserverConsistent].latency
	switch {
	case c.busy:
		return "p50 as without a proof + 200, p99 250", weir.p50() <= c.samples[weirStale].latency.p50()+margin && weir.p99() <= 250*time.Millisecond
	case c.objects <= secretCount: // small enough for a proof by comparison
		return "p50 as the apiserver + 200", weir.p50() <= apiserver.p50()+margin
	}
	return "p50 1,200 and p99 2,200", weir.p50() <= time.Second+margin && weir.p99() <= 2*time.Second+margin
}

// cpuPerList formats the mean and standard error of a component's CPU time per list, net of its use in the
// idle turn of the same round.
func (c *listCase) cpuPerList(v variant, of component) string {
	var n, total, squares float64
	for round, t := range c.turns[v] {
		if t.lists > 0 {
			net := (float64(t.cpu[of]) - c.idleTurns[round].cores(of)*float64(t.elapsed)) / float64(t.lists)
			n, total, squares = n+1, total+net, squares+net*net
		}
	}
	mean := total / max(n, 1)
	if n < 2 {
		return millis(time.Duration(mean))
	}
	return millis(time.Duration(mean)) + " ± " + millis(time.Duration(math.Sqrt(max(0, squares-n*mean*mean)/(n*(n-1)))))
}

func (b *testbed) printLists(cases []*listCase) {
	t := newTable(b.out, "Latency of consistent lists, p50 / p99 in ms",
		"objects", "lists", "weir", "apiserver", "weir, may be stale", "apiserver, may be stale", "weir's source", "goal", "")
	for _, c := range cases {
		goal, met := c.goal()
		outcome := verdict(met)
		if c.sequential {
			goal, outcome = "", ""
		}
		s := c.samples
		t.add(c.title(), len(s[weirConsistent].latency), s[weirConsistent].latency, s[apiserverConsistent].latency,
			s[weirStale].latency, s[apiserverStale].latency, percentages(s[weirConsistent].sources), goal, outcome)
	}
	t = newTable(b.out, "CPU time per list in ms, without the cost of the writes", "objects", "apiserver, through weir", "apiserver, direct",
		"apiserver, through weir, may be stale", "apiserver, direct, may be stale", "weir", "weir, may be stale", "writes/s")
	for _, c := range cases {
		row := []any{c.title()}
		for v := range variants {
			row = append(row, c.cpuPerList(v, apiserverCPU))
		}
		t.add(append(row, c.cpuPerList(weirConsistent, weirCPU), c.cpuPerList(weirStale, weirCPU), int(c.writeRate))...)
	}
}
