// The cluster that a benchmark runs in, and its CPU meter.

package main

import (
	"context"
	"errors"
	"io"
	"os"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// testbed is a control plane without weir. Benchmarks create their objects before they start weir, so that
// it begins with a list and an empty window.
type testbed struct {
	*cluster.Cluster
	settings
	out      io.Writer
	upstream server // apiserver A
}

// withTestbed runs a benchmark on a new control plane.
func withTestbed(ctx context.Context, s settings, options cluster.Options, benchmark func(*testbed, context.Context) error) error {
	options.NoWeir, options.DefaultHistory = true, true
	c, err := cluster.Start(ctx, options)
	if err != nil {
		return err
	}
	defer c.Close()
	upstream := server{"upstream", c.A.Direct(), []int{c.A.Process().PID()}}
	return benchmark(&testbed{Cluster: c, settings: s, out: os.Stdout, upstream: upstream}, ctx)
}

// newClient returns a client with its own connections.
func newClient(endpoint client.Endpoint, token string) *client.Client {
	return client.New(endpoint, token, "weir-bench/driver")
}

// meterCPU runs load, and returns the CPU time that each group of processes used meanwhile.
func meterCPU(groups [][]int, load func() error) (used []time.Duration, elapsed time.Duration, err error) {
	used = make([]time.Duration, len(groups))
	var errs []error
	add := func(sign time.Duration) {
		for n, group := range groups {
			cpu, err := cpuClock(group...)
			used[n] += sign * cpu
			errs = append(errs, err)
		}
	}
	add(-1)
	start := time.Now()
	errs = append(errs, load())
	elapsed = time.Since(start)
	add(+1)
	return used, elapsed, errors.Join(errs...)
}

// cpuClock returns the CPU time of the processes since they started.
func cpuClock(pids ...int) (total time.Duration, err error) {
	for _, pid := range pids {
		cpu, errClock := cluster.CPUTime(pid)
		total, err = total+cpu, errors.Join(err, errClock)
	}
	return total, err
}
