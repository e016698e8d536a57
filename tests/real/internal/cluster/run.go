// The TestMain helper.

package cluster

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// Run starts a control plane, runs a package's tests, and stops it. On SIGINT or SIGTERM it stops the
// processes, which makes the remaining tests fail.
func Run(tests interface{ Run() int }, start func(context.Context) (*Cluster, error)) int {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	started := time.Now()
	plane, err := start(ctx)
	if plane != nil {
		defer plane.Close()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "cannot start the control plane:", err)
		return 1
	}
	fmt.Fprintf(os.Stderr, "control plane ready in %.1f s, plain=%v, logs in %s\n", time.Since(started).Seconds(), plane.options.Plain, plane.Dir)
	go func() {
		<-ctx.Done()
		plane.Close()
	}()
	return tests.Run()
}
