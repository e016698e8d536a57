// The overhead subcommand: the cost of noisy clients. The load is sent from here, because `weir bench` sends
// no closed-loop or rejected requests.

package main

import (
	"context"
	"fmt"

	"weir.dev/tests/real/cluster"
)

func runOverhead(ctx context.Context, s settings) error {
	return withTestbed(ctx, s, cluster.Options{}, func(b *testbed, ctx context.Context) error {
		fmt.Fprintf(b.out, "%s; weir is %s. Latencies are p50 / p99 in ms.\n", machine(), cluster.WeirBinary())
		return b.noise(ctx, newTable(b.out, "", "scenario", "measured", "goal", ""))
	})
}

// startPair starts two weirs that mirror config maps.
func (b *testbed) startPair(ctx context.Context) (weirs [2]*cluster.Weir, stop func(), err error) {
	if weirs[0], err = b.StartMeasured(ctx, "first", []string{"configmaps"}); err != nil {
		return weirs, nil, err
	}
	if weirs[1], err = b.StartMeasured(ctx, "second", []string{"configmaps"}); err != nil {
		weirs[0].Kill()
		return weirs, nil, err
	}
	return weirs, func() { weirs[0].Kill(); weirs[1].Kill() }, nil
}

// addInterference adds a row for a goal of at most 10 % more than the baseline at p99.
func addInterference(results table, title, details string, measured, baseline latencies) {
	increase := 100 * (measured.p99().Seconds()/baseline.p99().Seconds() - 1)
	results.add(title, fmt.Sprintf("%s; p99 %+.0f %%", details, increase), "+10 %", verdict(increase <= 10))
}
