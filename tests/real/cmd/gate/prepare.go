// The static checks and builds that come before any test.

package main

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"sync"
)

// needs says which builds the selected jobs need.
type needs struct {
	rustTests bool
	cluster   bool
}

// step is a static check or a build. It counts as one test.
type step struct {
	name string
	args []string
	// onLine, if set, takes the standard output in place of the failure report.
	onLine func([]byte)
}

// prepare runs the Rust steps beside the Go steps and stops both at the first failure. It returns the Rust test binaries.
func prepare(ctx context.Context, s settings, r *report, n needs) (binaries []rustBinary, ok bool) {
	var rust, golang []step
	if s.isWhole() {
		rust = []step{
			{name: "rustfmt", args: []string{"cargo", "fmt", "--all", "--check"}},
			{name: "licences", args: []string{"tests/deny.sh"}},
			{name: "clippy", args: []string{"cargo", "clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"}},
		}
		golang = []step{{name: "gofmt", args: []string{"sh", "-c", "! gofmt -l tests/real controllers/go | grep ."}}}
	}
	if s.isWhole() && s.long {
		// The targets include sources by path, and libFuzzer needs a C++ compiler.
		rust = append(rust, step{name: "fuzz targets", args: []string{"cargo", "check", "--quiet", "--manifest-path", "fuzz/Cargo.toml"}})
	}
	// Always `cargo test --workspace`: any other selection changes the features of tokio and rebuilds all that uses it.
	build := []string{"cargo", "test", "--workspace", "--no-run", "--quiet", "--message-format", "json-render-diagnostics"}
	if n.rustTests {
		rust = append(rust, step{name: "build Rust tests", args: build, onLine: func(line []byte) {
			if binary, isTest := parseArtifact(line); isTest {
				binaries = append(binaries, binary)
			}
		}})
	} else if os.Getenv("WEIR_BIN") == "" {
		// The test "command" makes cargo build the binary. `cargo test` would build a named example as a test.
		args := append(build, "--test", "command")
		clients := []string{"cargo", "build", "--workspace", "--quiet", "--examples"}
		rust = append(rust, step{name: "build weir", args: args, onLine: func([]byte) {}}, step{name: "build Rust clients", args: clients})
	}
	if n.cluster {
		golang = append(golang,
			step{name: "build etcd and Kubernetes", args: []string{"tests/real/build.sh"}},
			step{name: "install the Python client", args: []string{"tests/real/clients/python/install.sh"}},
		)
	}
	if n.cluster && (s.job == oldestJob || s.long && (s.job == "" || s.job == "real")) {
		golang = append(golang, step{name: "install the oldest Kubernetes", args: []string{"tests/real/install-oldest.sh"}})
	}
	if s.isWhole() {
		golang = append(golang,
			step{name: "go vet", args: []string{"go", "-C", "tests/real", "vet", "./..."}},
			step{name: "go vet of controllers/go", args: []string{"go", "-C", "controllers/go", "vet", "./..."}},
		)
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var lanes sync.WaitGroup
	for _, steps := range [][]step{rust, golang} {
		lanes.Go(func() {
			for _, one := range steps {
				if !one.run(ctx, s, r) {
					stop()
					return
				}
			}
		})
	}
	lanes.Wait()
	return binaries, ctx.Err() == nil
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
	return filepath.Join(s.target, "debug/weir")
}
