// The static checks, builds and installations that come before any test.

package main

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"sync"
)

// step is a static check, a build or an installation. It counts as one test.
type step struct {
	name string
	args []string
	// onLine, if set, takes the standard output in place of the failure report.
	onLine func([]byte)
	// isTest is set if a run of this step alone has tested something.
	isTest bool
}

// prepare runs the Rust steps beside the Go steps and the installation of the plans' tools, and stops both at the first
// failure. It returns the tools that are missing.
func prepare(ctx context.Context, s settings, r *report, plans []plan) (unavailable map[*tool]bool, ok bool) {
	unavailable = map[*tool]bool{}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	runSteps := func(steps []step) {
		for _, one := range steps {
			if ctx.Err() == nil && !one.run(ctx, s, r) {
				stop()
			}
		}
	}
	var lanes sync.WaitGroup
	lanes.Go(func() { runSteps(rustSteps(s, plans)) })
	lanes.Go(func() {
		runSteps(goSteps(s, plans))
		for _, p := range plans {
			for _, t := range p.needs {
				if _, isDone := unavailable[t]; isDone || ctx.Err() != nil {
					continue
				}
				isAvailable, ok := t.install(ctx, s, r)
				if unavailable[t] = !isAvailable; !ok {
					stop()
				}
			}
		}
	})
	lanes.Wait()
	return unavailable, ctx.Err() == nil
}

func rustSteps(s settings, plans []plan) (steps []step) {
	if s.isWhole() && !s.long {
		const components = "cargo fmt --version && cargo clippy --version || rustup component add rustfmt clippy"
		steps = []step{
			{name: "install rustfmt and clippy", args: []string{"sh", "-c", components}},
			{name: "rustfmt", args: []string{"cargo", "fmt", "--all", "--check"}},
			{name: "licences", args: []string{"tests/deny.sh"}},
			{name: "clippy", args: []string{"cargo", "clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"}},
		}
	}
	if s.isWhole() && !s.long && !s.afterMakeTest {
		// Before any job starts, so that no test competes with the compiler.
		steps = append(steps, step{name: "build Rust tests", args: []string{
			"cargo", "test", "--workspace", "--no-default-features", "--tests", "--no-run", "--quiet", "--target-dir", s.testTarget,
		}})
	}
	for _, p := range plans {
		if p.rust != "" {
			steps = append(steps, step{name: "build " + p.name, args: append(cargoTest(p), "--no-run", "--quiet")})
		}
	}
	if os.Getenv("WEIR_BIN") != "" || !slices.ContainsFunc(plans, func(p plan) bool { return p.dir != "" }) {
		return steps
	}
	build := []string{"cargo", "build", "--workspace", "--profile", "real", "--quiet", "--bin", "weir", "--examples"}
	return append(steps, step{name: "build weir and Rust clients", args: build})
}

func goSteps(s settings, plans []plan) (steps []step) {
	// The tests on real nodes build what they need, which is etcd alone.
	if slices.ContainsFunc(plans, func(p plan) bool { return p.dir != "" && p.dir != "nodes" }) {
		args := []string{"tests/real/build.sh", "etcd", "kube-apiserver", "kubectl"}
		for _, p := range plans {
			args = append(args, p.programs...)
		}
		steps = []step{{name: "build etcd and Kubernetes", args: args}}
	}
	if s.isWhole() && !s.long {
		steps = append(steps,
			step{name: "gofmt", args: []string{"sh", "-c", `unformatted=$("$(go env GOROOT)/bin/gofmt" -l tests/real controllers/go) && ! echo "$unformatted" | grep .`}},
			step{name: "go vet", args: []string{"go", "-C", "tests/real", "vet", "./..."}},
			step{name: "go vet of controllers/go", args: []string{"go", "-C", "controllers/go", "vet", "./..."}},
			step{name: "go vet of bench/chart", args: []string{"go", "-C", "tests/real/bench/chart", "vet", "./..."}},
		)
	}
	return steps
}

func (one step) run(ctx context.Context, s settings, r *report) bool {
	p := r.begin(one.name)
	var output bytes.Buffer
	onLine := one.onLine
	if onLine == nil {
		onLine = func(line []byte) { output.Write(line) }
	}
	outcome := command{dir: s.root, args: one.args}.run(ctx, onLine)
	switch {
	case outcome.err == nil:
		p.isTest = one.isTest
		p.pass(one.name)
	case ctx.Err() != nil:
		p.cancel()
		return false
	default:
		p.fail(one.name, output.String()+outcome.text(), shellWords(one.args))
	}
	p.end(outcome.cpu)
	return outcome.err == nil
}

// weirBinary is the binary that the real suite tests.
func weirBinary(s settings) string {
	if path := os.Getenv("WEIR_BIN"); path != "" {
		return path
	}
	return filepath.Join(s.target, "real/weir")
}
