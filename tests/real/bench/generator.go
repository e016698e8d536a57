// Running `weir bench`.

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// invalidResults is the exit code of `weir bench` after a complete run with a void row or failed requests.
const invalidResults = 3

// server is a target of `weir bench`.
type server struct {
	name     string
	endpoint client.Endpoint
	pids     []int
}

// generate runs `weir bench` with a space-separated scenario and further arguments. A server among the
// arguments stands for its kubeconfig.
func (b *testbed) generate(ctx context.Context, scenario string, arguments ...any) error {
	args := strings.Fields(scenario)
	for _, argument := range arguments {
		if s, ok := argument.(server); ok {
			var err error
			if argument, err = b.WriteKubeconfig("bench-"+s.name, s.endpoint, cluster.AdminToken); err != nil {
				return err
			}
		}
		args = append(args, fmt.Sprint(argument))
	}
	command := exec.CommandContext(ctx, b.generator, append([]string{"bench"}, args...)...)
	if output, err := command.CombinedOutput(); err != nil && command.ProcessState.ExitCode() != invalidResults {
		return fmt.Errorf("weir bench %s: %w\n%s", strings.Join(args, " "), err, bytes.TrimSpace(output))
	}
	return nil
}

// fill creates objects at the apiserver.
func (b *testbed) fill(ctx context.Context, resource string, count int, arguments ...any) error {
	return b.generate(ctx, fmt.Sprintf("fill --kind %s --count %d", resource, count), append(arguments, "--kubeconfig", b.upstream)...)
}

// withWrites runs load while a resource is patched 100 times a second, and returns the achieved rate.
func (b *testbed) withWrites(ctx context.Context, resource string, load func() error) (float64, error) {
	var errs []error
	patches := func(code string) int {
		count, err := b.A.RequestCount(ctx, fmt.Sprintf(`code="%s".*resource="%s".*verb="PATCH"`, code, resource))
		errs = append(errs, err)
		return count
	}
	initial := patches("200")
	writing, stop := context.WithCancelCause(ctx)
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop(nil)
	writer.Go(func() {
		// The scenario needs a watcher. One that selects a single object costs next to nothing.
		stop(b.generate(writing, "watches --watchers 1 --of name --rate 100 --duration 24h --no-metrics", "--kind", resource, "--kubeconfig", b.upstream))
	})
	// The generator lists its objects before it writes.
	before := initial
	for before == initial {
		if sleep(writing, 500*time.Millisecond) != nil {
			return 0, context.Cause(writing)
		}
		before = patches("200")
	}
	start := time.Now()
	failedBefore := patches(`[45]..`)
	err := load()
	rate := float64(patches("200")-before) / time.Since(start).Seconds()
	if failed := patches(`[45]..`) - failedBefore; failed > 0 {
		errs = append(errs, fmt.Errorf("%d writes failed", failed))
	}
	return rate, errors.Join(append(errs, err, context.Cause(writing))...)
}
