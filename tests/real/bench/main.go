// Command bench measures weir in front of a real etcd and kube-apiserver, and prints Markdown. run.sh lists
// its subcommands and settings.
//
// All processes share one machine, so every comparison alternates between its variants or runs them at the
// same time. A missed goal for latency, CPU time or memory is only reported. An incorrect response or a failed
// request gives exit code 1.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

var subcommands = map[string]func(context.Context, settings) error{
	"cluster":        runCluster,
	"offload":        runOffload,
	"waits":          runWaits,
	"defaults":       runDefaults,
	"definitions":    runDefinitions,
	"events":         runEvents,
	"largest":        runLargest,
	"recovery":       runRecovery,
	"scale":          runScale,
	"round-trips":    runRoundTrips,
	"weights":        runWeights,
	noiseCommand:     runNoise,
	listenersCommand: runListeners,
}

func main() {
	if len(os.Args) < 2 || subcommands[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr, "usage: bench cluster|offload|waits|defaults|definitions|events|largest|recovery|scale|round-trips|weights")
		os.Exit(2)
	}
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	s, err := readSettings()
	if err == nil {
		err = subcommands[os.Args[1]](ctx, s)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// sleep waits for the duration, and returns an error if ctx is done by then.
func sleep(ctx context.Context, duration time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return ctx.Err()
}
