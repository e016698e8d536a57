// The apiserver CPU time of reauthorizing open watches.

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// reauthorization measures at a rate high enough to show the cost of one review, and at the default rate.
// The idle cost is measured before and after, to show its drift.
func (b *testbed) reauthorization(ctx context.Context, results table) error {
	var weirs [2]*cluster.Weir
	for i, flags := range [][]string{nil, {"--recheck-rate", "400"}} {
		// The local authorizer would allow these watches without a review.
		weir, err := b.StartMeasured(ctx, fmt.Sprint("reviewing-", i), []string{"configmaps"}, append(flags, "--upstream-authorizers", "none")...)
		if err != nil {
			return err
		}
		defer weir.Kill()
		weirs[i] = weir
	}
	idle, _, err := b.sampleReviews(ctx, weirs[0], 0)
	if err != nil {
		return err
	}
	for _, weir := range []*cluster.Weir{weirs[1], weirs[0]} {
		cores, rate, err := b.sampleReviews(ctx, weir, scale(b.settings, 2_000))
		if err != nil {
			return err
		}
		if rate == 0 {
			results.add("apiserver CPU for reauthorizations", "none within the measurement", "", "void")
			continue
		}
		goal, outcome := "", ""
		if weir == weirs[0] {
			goal, outcome = "2 %", verdict(cores-idle <= 0.02)
		}
		results.add(fmt.Sprintf("apiserver CPU for %.0f reauthorizations/s", rate),
			fmt.Sprintf("%.1f %% of a core, %.2f ms each", 100*(cores-idle), 1e3*(cores-idle)/rate), goal, outcome)
	}
	idleAfter, _, err := b.sampleReviews(ctx, weirs[0], 0)
	results.add("apiserver CPU without watches: before; after", fmt.Sprintf("%.1f; %.1f %% of a core", 100*idle, 100*idleAfter), "", "")
	return err
}

// sampleReviews opens watches with distinct selectors, and returns the cores that the apiservers then use and
// weir's reauthorizations per second.
func (b *testbed) sampleReviews(ctx context.Context, weir *cluster.Weir, watches int) (cores, rate float64, err error) {
	reader := newClient(weir.Endpoint(0), cluster.ReaderToken)
	defer reader.Close()
	ctx, closeWatches := context.WithCancel(ctx)
	defer closeWatches()
	var opening errgroup.Group
	opening.SetLimit(16)
	for n := range watches {
		opening.Go(func() error {
			response, err := open(ctx, reader, fmt.Sprintf("/api/v1/configmaps?watch=1&resourceVersion=0&timeoutSeconds=600&labelSelector=of%%3D%d", n), nil)
			if err == nil && !client.FromMirror(response.Header) {
				err = fmt.Errorf("watch %d was not served from the mirror", n)
			}
			return err
		})
	}
	// The delay excludes the cost of startup and of opening the watches.
	if err := errors.Join(opening.Wait(), sleep(ctx, scale(b.settings, 5*time.Second))); err != nil {
		return 0, 0, err
	}
	before, errBefore := weir.Metrics(ctx)
	// Long enough to amortize the apiservers' garbage collections, which take 0.5 s every two minutes.
	used, errMeter := b.meter(weir, func() error { return sleep(ctx, scale(b.settings, 40*time.Second)) })
	after, errAfter := weir.Metrics(ctx)
	reviews := after.Sum("weir_rechecks_total") - before.Sum("weir_rechecks_total")
	return used.cores(apiserverCPU), reviews / used.elapsed.Seconds(), errors.Join(errBefore, errMeter, errAfter)
}
