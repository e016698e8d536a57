// Running `weir bench`.

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"strings"
	"sync"
	"time"

	"weir.dev/tests/real/internal/benchrun"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// invalidResults is the exit code of `weir bench` after a complete run with a void row or failed requests.
const invalidResults = 3

// server is a target of `weir bench`.
type server struct {
	name     string
	endpoint client.Endpoint
	pids     []int
}

// words returns a space-separated scenario and further arguments. A server among these stands for its kubeconfig.
func (b *testbed) words(scenario string, arguments []any) ([]string, error) {
	args := strings.Fields(scenario)
	for _, argument := range arguments {
		if s, ok := argument.(server); ok {
			var err error
			if argument, err = b.WriteKubeconfig("bench-"+s.name, s.endpoint, cluster.AdminToken); err != nil {
				return nil, err
			}
		}
		args = append(args, fmt.Sprint(argument))
	}
	return args, nil
}

// startGenerator starts a `weir bench` whose measurements the caller meters.
func (b *testbed) startGenerator(ctx context.Context, s *side, scenario string, arguments ...any) (*benchrun.Run, error) {
	target := server{name: "direct", endpoint: s.endpoint()}
	if s.weir != nil {
		target.name = "proxied"
	}
	args, err := b.words(scenario, append(arguments, "--i-own-this-cluster", "--no-metrics", "--kubeconfig", target, "--writes-to", b.upstream))
	if err != nil {
		return nil, err
	}
	return benchrun.Start(ctx, b.generator, b.Dir, args...)
}

// answersOf returns who answered the requests of a row. Failures count unless all were retried.
func answersOf(row benchrun.Row) *samples {
	mirrored, listed := row.Figure("requests that a mirror answered"), row.Figure("of them after a direct list")
	passed, unproven := row.Figure("requests that weir passed through"), row.Figure("of them for freshness")
	answers := newSamples()
	answers.sources = map[string]int{
		"apiserver": row.Figure("responses") - mirrored - passed,
		"mirror":    mirrored - listed, "list": listed, "passed": passed - unproven, "passed; freshness": unproven,
	}
	maps.DeleteFunc(answers.sources, func(_ string, count int) bool { return count == 0 })
	if row.Failed() > row.Figure("retries") {
		for _, failure := range row.Failures {
			answers.failures[failure.What] = failure.Count
		}
	}
	return answers
}

// noteGenerator reports the generator's own work for a row.
func (r *offloadReport) noteGenerator(title string, direct, proxied benchrun.Row) {
	r.addNote(fmt.Sprintf("%s: the generator took %.2f s of CPU time and repeated %d requests direct, and %.2f s and %d through weir.",
		title, direct.OwnCPU, direct.Figure("retries"), proxied.OwnCPU, proxied.Figure("retries")))
}

// generate runs `weir bench` to its end.
func (b *testbed) generate(ctx context.Context, scenario string, arguments ...any) error {
	args, err := b.words(scenario, arguments)
	if err != nil {
		return err
	}
	command := exec.CommandContext(ctx, b.generator, append([]string{"bench", "--i-own-this-cluster"}, args...)...)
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
