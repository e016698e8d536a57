// Runs jobs side by side.

package main

import (
	"cmp"
	"context"
	"slices"
	"sync"
)

// schedule runs the plans that must be alone, and then the others, so many at a time. Longer ones start first, so that
// the lanes end together. The first lane prefers the jobs that wait and the others avoid them, so that no core is idle.
func schedule(ctx context.Context, plans []plan, lanes int, run func(plan)) {
	slices.SortStableFunc(plans, func(a, b plan) int { return cmp.Compare(b.seconds, a.seconds) })
	waiting, busy := make(chan plan, len(plans)), make(chan plan, len(plans))
	for _, p := range plans {
		switch {
		case p.waits:
			waiting <- p
		case !p.alone:
			busy <- p
		case ctx.Err() == nil:
			run(p)
		}
	}
	close(waiting)
	close(busy)
	var running sync.WaitGroup
	for lane := range max(lanes, 1) {
		queues := []chan plan{busy, waiting}
		if lane == 0 {
			slices.Reverse(queues)
		}
		running.Go(func() {
			for _, queue := range queues {
				for p := range queue {
					if ctx.Err() == nil {
						run(p)
					}
				}
			}
		})
	}
	running.Wait()
}
