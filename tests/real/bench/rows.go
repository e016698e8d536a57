// The rows of the defaults subcommand: one load, which each side gets in turn.

package main

import (
	"context"
	"fmt"
	"os"
	"time"
)

const (
	podsPerNode      = 20
	filledNamespaces = 20
	// rowTimeout ends a row in which a server hangs.
	rowTimeout = 5 * time.Minute
)

// cpuRow is a load and its bounds.
type cpuRow struct {
	title  string
	load   cpuLoad
	bounds []bound
}

// cpuLoad sends the same requests to the sides of a row, and records their costs. An error voids the whole row.
type cpuLoad interface {
	measure(ctx context.Context, r *rowRun) error
}

// checkPrograms fails if a selected side or the profiles lack their program.
func (s settings) checkPrograms() error {
	if _, err := os.Stat(s.floor); err != nil && s.selects(floorSide) {
		return fmt.Errorf("%w; build it with `make build`, or set WEIR_FLOOR_BIN", err)
	}
	return prepareProfiles(s.profiles)
}

func (b *testbed) runRow(ctx context.Context, row cpuRow, targets []*target) *rowRun {
	ctx, cancel := context.WithTimeout(ctx, rowTimeout)
	defer cancel()
	start := time.Now()
	r := b.newRowRun(row, targets)
	defer r.writer.Close()
	err := row.load.measure(ctx, r)
	for _, t := range r.tallies {
		t.fail(err)
	}
	r.checkReplicas(ctx)
	r.finish()
	r.explain(os.Stderr, time.Since(start))
	return r
}
