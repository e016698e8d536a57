// Runs jobs side by side.

package main

import (
	"cmp"
	"context"
	"slices"
	"sync"
)

// schedule runs the plans, so many at a time. Longer ones start first, so that none is left to run alone at the end.
func schedule(ctx context.Context, plans []plan, lanes int, run func(plan)) {
	slices.SortStableFunc(plans, func(a, b plan) int { return cmp.Compare(b.seconds, a.seconds) })
	queue := make(chan plan, len(plans))
	for _, p := range plans {
		queue <- p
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
