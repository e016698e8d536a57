// The overhead subcommand: the cost of noisy clients, passthrough and reauthorization. These loads are sent
// from here, because `weir bench` sends no closed-loop, rejected or non-list requests and has no idle watches.

package main

import (
	"context"
	"fmt"
	"net/http"

	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/kubelet"
)

const nodeName = "backend"

// overheadTestbed has two apiservers and one node.
type overheadTestbed struct {
	*testbed
	kubelet *kubelet.Kubelet
}

func runOverhead(ctx context.Context, s settings) error {
	return withTestbed(ctx, s, cluster.Options{}, func(base *testbed, ctx context.Context) error {
		b := overheadTestbed{base, kubelet.New(base.Dir)}
		defer b.kubelet.Close()
		if _, err := newClient(b.B.Direct(), cluster.AdminToken).Write(ctx, http.MethodPost, "/api/v1/nodes", []byte(b.kubelet.Node(nodeName))); err != nil {
			return err
		}
		fmt.Fprintf(b.out, "%s; weir is %s. Latencies are p50 / p99 in ms.\n", machine(), cluster.WeirBinary())
		return b.runParts(ctx, part{"noise", b.noise}, part{"passthrough", b.passthroughLatency}, part{"logs", b.logMemory},
			part{"stalled readers", b.stalledReaders}, part{"reauthorization", b.reauthorization})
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
