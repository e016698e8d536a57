// The additional benchmarks.

package main

import (
	"context"
	"errors"
	"fmt"
)

// manyNodes is the node count for the additional rows, and so the number of per-node watchers and storm
// clients.
const manyNodes = 5_000

// rest runs the additional measurements. Each part starts its own weir.
func (p *plane) rest(ctx context.Context) error {
	if err := p.moreRows(ctx); err != nil {
		return err
	}
	fmt.Fprintln(p.out, "\n| what | measured | goal | |\n|---|---|---|---|")
	for _, part := range []struct {
		title   string
		measure func(context.Context) error
	}{{"latency", p.latency}, {"storm", p.storms}, {"memory", p.memory}} {
		if !p.rows.MatchString(part.title) {
			continue
		}
		if err := part.measure(ctx); err != nil {
			return fmt.Errorf("%s: %w", part.title, err)
		}
	}
	return nil
}

func (p *plane) moreRows(ctx context.Context) error {
	weir, h2c, err := p.StartWithH2C(ctx, []string{"pods"})
	if err != nil {
		return err
	}
	defer weir.Kill()
	secure, errSecure := p.server("weir-measured", weir.Endpoint(0), weir.PIDs()...)
	plain, errPlain := p.server("weir-plain", h2c, weir.PIDs()...)
	replica, errReplica := p.server("replica", p.Gated.Direct(), p.Gated.Process().PID())
	if err := errors.Join(errSecure, errPlain, errReplica); err != nil {
		return err
	}
	// One delivery is too cheap to measure next to the write itself. This row therefore compares against a
	// second apiserver that, like weir, handles no writes, and nothing is subtracted from either.
	err = p.print(ctx, pair{secure, replica, []string{"--writes-to", p.upstream.kubeconfig}},
		row{"5,000 watchers of a node each", fmt.Sprintf("watches --of node --watchers %d --rate 120 --duration 20s", manyNodes), 10})
	p.Gated.Process().Kill()
	return errors.Join(err,
		p.print(ctx, p.besideUpstream(secure),
			row{"LIST, gzip, the same for all", "--gzip lists --freshness any --rate 0.5 --duration 60s", 20},
			row{"LIST, metadata only, protobuf", "lists --form metadata-protobuf --freshness any --write-between --rate 1.5 --duration 16s", 10}),
		p.print(ctx, p.besideUpstream(plain),
			row{"500 watchers, single events, weir plain", singleEvents, 6},
			row{"500 watchers, bursts of 16, weir plain", bursts, 15}))
}
