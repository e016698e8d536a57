// Runs jobs side by side.

package main

import (
	"cmp"
	"context"
	"slices"
	"sync"
)

// schedule runs the plans that must be alone, and then the others, so many at a time. Longer ones start first, so that
// the lanes end together.
func schedule(ctx context.Context, plans []plan, lanes int, run func(plan)) {
	slices.SortStableFunc(plans, func(a, b plan) int { return cmp.Compare(b.seconds, a.seconds) })
	queue := make(chan plan, len(plans))
	for _, p := range plans {
		if !p.alone {
			queue <- p
		} else if ctx.Err() == nil {
			run(p)
		}
	}
	close(queue)
	var running sync.WaitGroup
	for range max(lanes, 1) {
		running.Go(func() {
			for p := range queue {
				if ctx.Err() == nil {
					run(p)
				}
			}
		})
	}
	running.Wait()
}
