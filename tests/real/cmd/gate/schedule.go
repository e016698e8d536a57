// Runs jobs side by side.

package main

import (
	"cmp"
	"context"
	"slices"
	"sync"
)

// job is one Go package in one configuration, or one Rust test binary.
type job struct {
	name string
	// seconds is a rough wall time. Longer jobs start first, so that no long one is left to run alone at the end.
	seconds int
	// exclusive jobs depend on an idle machine. They run one by one after all others.
	exclusive bool
	run       func(context.Context, *report)
}

func schedule(ctx context.Context, jobs []job, lanes int, r *report) {
	slices.SortStableFunc(jobs, func(a, b job) int { return cmp.Compare(b.seconds, a.seconds) })
	queue := make(chan job, len(jobs))
	for _, j := range jobs {
		if !j.exclusive {
			queue <- j
		}
	}
	close(queue)
	var running sync.WaitGroup
	for range max(lanes, 1) {
		running.Go(func() {
			for j := range queue {
				if ctx.Err() == nil {
					j.run(ctx, r)
				}
			}
		})
	}
	running.Wait()
	for _, j := range jobs {
		if j.exclusive && ctx.Err() == nil {
			j.run(ctx, r)
		}
	}
}
