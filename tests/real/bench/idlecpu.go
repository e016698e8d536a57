// The CPU time of a weir that has mirrors, but no clients and no writes.

package main

import (
	"context"
	"fmt"
	"time"

	"weir.dev/tests/real/cluster"
)

const (
	// restSettling lets the nodes close the connections of their start.
	restSettling = 15 * time.Second
	restPeriod   = 15 * time.Second
)

func runIdleCPU(ctx context.Context, _ settings) error {
	c, err := cluster.Start(ctx, cluster.Options{NoWeir: true, SingleAPIServer: true})
	if err != nil {
		return err
	}
	defer c.Close()
	mirrors := []string{"pods", "nodes", "configmaps", "services", "namespaces"}
	fmt.Printf("| Idle, with %d mirrors | CPU time a second |\n|---|---|\n", len(mirrors))
	for _, nodes := range []int{4, 16} {
		weir, err := c.StartVariant(ctx, fmt.Sprint("idle-", nodes), cluster.Variant{Shards: nodes}, mirrors)
		if err != nil {
			return err
		}
		share, err := restingShare(ctx, weir.PIDs())
		weir.Kill()
		if err != nil {
			return err
		}
		fmt.Printf("| %d shard nodes and a proxy | %.1f ms |\n", nodes, 1000*share)
	}
	return nil
}

// restingShare returns the share of one core that the processes use together.
func restingShare(ctx context.Context, pids []int) (float64, error) {
	if err := sleep(ctx, restSettling); err != nil {
		return 0, err
	}
	used, elapsed, err := meterCPU([][]int{pids}, func() error { return sleep(ctx, restPeriod) })
	return used[0].Seconds() / elapsed.Seconds(), err
}
