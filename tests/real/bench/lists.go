// The list scenario.

package main

import (
	"context"
	"fmt"
	"time"
)

const (
	// turnLength is how long one variant is measured before the next.
	turnLength = 2 * time.Second
	// listClients is the number of connections per variant.
	listClients = 4
	pageSize    = 500
	// pageShare divides the rate for pages of the large collection, each of which costs an apiserver tens of
	// milliseconds of CPU time.
	pageShare = 4
)

// The request variants (ways), in measurement order. Fresh is a consistent list. Any allows a stale response,
// as the baseline for the cost of freshness.
const (
	weirFresh = iota
	upstreamFresh
	weirAny
	upstreamAny
	ways
)

// form is the shape of a list request.
type form struct {
	kind    kind
	objects int
	paged   bool // the first page only
	whole   bool // sent sequentially, because each is slow
}

// cell is one form of list on a busy or quiet resource, measured in all variants.
type cell struct {
	form
	busy    bool
	ways    [ways]*figures
	control *figures // baseline without requests
	writes  float64  // per second, to this resource or another
}

func (f form) title() string {
	switch {
	case f.paged:
		return fmt.Sprintf("%s, first %d", thousands(f.objects), pageSize)
	case f.whole:
		return thousands(f.objects) + ", all"
	default:
		return thousands(f.objects)
	}
}

func (c *cell) pace() string {
	if c.busy {
		return "busy"
	}
	return "quiet"
}

// path returns a variant's request path. A cached page uses resourceVersion=1, which every mirror has passed,
// because resourceVersion=0 would ignore the limit.
func (f form) path(way int) string {
	isAny := way == weirAny || way == upstreamAny
	switch {
	case f.paged && isAny:
		return fmt.Sprintf("%s?limit=%d&resourceVersion=1&resourceVersionMatch=NotOlderThan", f.kind.everywhere(), pageSize)
	case f.paged:
		return fmt.Sprintf("%s?limit=%d", f.kind.everywhere(), pageSize)
	case isAny:
		return f.kind.everywhere() + "?resourceVersion=0"
	default:
		return f.kind.everywhere()
	}
}

// rate returns the requests per second for this form.
func (f form) rate(lists int) int {
	if f.paged {
		return max(1, lists/pageShare)
	}
	return lists
}

// measureLists measures every form, busy and quiet, and prints the tables. The first result lists failed
// requests.
func measureLists(ctx context.Context, p *plane) ([]error, error) {
	forms := []form{
		{kind: gauges, objects: fewObjects},
		{kind: secrets, objects: someObjects},
		{kind: configMaps, objects: p.settings.objects, paged: true},
		{kind: configMaps, objects: p.settings.objects, whole: true},
	}
	var clients [ways]pool
	for way := range clients {
		atWeir := way == weirFresh || way == weirAny
		clients[way] = p.clients(atWeir, "weir-bench/lists", listClients)
		defer clients[way].Close()
	}
	var cells []*cell
	for _, f := range forms {
		for _, busy := range []bool{true, false} {
			measured := newCell(f, busy)
			if !p.settings.parts.MatchString(f.title() + ", " + measured.pace()) {
				continue
			}
			if err := p.measureCell(ctx, measured, clients); err != nil {
				return nil, fmt.Errorf("%s, %s: %w", f.title(), measured.pace(), err)
			}
			cells = append(cells, measured)
		}
	}
	if len(cells) == 0 {
		return nil, nil
	}
	printLists(cells)
	if err := p.printProofs(ctx); err != nil {
		return nil, err
	}
	var broken []error
	for _, c := range cells {
		broken = append(broken, c.failures()...)
	}
	return broken, nil
}

func newCell(f form, busy bool) *cell {
	c := &cell{form: f, busy: busy, control: newFigures()}
	for way := range c.ways {
		c.ways[way] = newFigures()
	}
	return c
}

// measureCell alternates between the variants while this resource (busy) or another (quiet) is being written.
func (p *plane) measureCell(ctx context.Context, c *cell, clients [ways]pool) error {
	written := leases
	if c.busy {
		written = c.kind
	}
	w := p.write(ctx, written)
	err := p.takeTurns(ctx, c, clients)
	rate, failed := w.end()
	c.writes = rate
	if err == nil {
		err = failed
	}
	return err
}

func (p *plane) takeTurns(ctx context.Context, c *cell, clients [ways]pool) error {
	for way := range c.ways { // warm up connections and authorization
		newFigures().list(ctx, clients[way].turn(0), c.path(way), time.Now())
	}
	if err := pause(ctx, time.Second); err != nil {
		return err
	}
	for round := range max(1, int(p.settings.cell/turnLength)) {
		for way, f := range c.ways {
			how := asking{clients[way], c.path(way), c.rate(p.settings.lists), uint64(round)}
			if err := p.measured(f, func() { c.turn(ctx, f, how) }); err != nil {
				return err
			}
		}
		if err := p.measured(c.control, func() { _ = pause(ctx, turnLength) }); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

// turn measures one variant for one turn.
func (c *cell) turn(ctx context.Context, f *figures, how asking) {
	if c.whole {
		f.list(ctx, how.clients.turn(0), how.path, time.Now())
		return
	}
	f.pace(ctx, how, turnLength)
}

// failures returns an error for each variant that had failed requests.
func (c *cell) failures() []error {
	var all []error
	for way, f := range c.ways {
		if f.failures() > 0 {
			all = append(all, fmt.Errorf("%w: lists of %s: %v", errBroken, c.path(way), f.failed))
		}
	}
	return all
}
