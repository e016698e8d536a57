// Starts the Rust tests and reads libtest's output. tests/rust.sh schedules their binaries.

package main

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// runMakeTest runs all Rust tests, unless `make test` has just done so, and reads the output that they leave behind.
func runMakeTest(ctx context.Context, s settings, r *report, p plan) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout())
	defer cancel()
	lines := rustLines{progress: r.begin(p.name)}
	lines.progress.isMakeTest = true
	var ran outcome
	if !s.afterMakeTest {
		makeTest := command{dir: s.root, args: []string{"tests/rust.sh"}, env: []string{"CARGO_TARGET_DIR=" + s.testTarget}}
		ran = makeTest.run(ctx, func([]byte) {})
	}
	output, err := os.ReadFile(filepath.Join(s.testTarget, "test-results.log"))
	if err != nil {
		lines.rest.WriteString("`make test` has left no results: " + err.Error() + "\n")
	}
	for line := range bytes.Lines(output) {
		lines.read(line)
	}
	lines.end(ran)
}

// cargoTest always names the workspace: any other selection changes the features of tokio and rebuilds all that uses it.
func cargoTest(p plan) []string {
	return []string{"cargo", "test", "--workspace", "--profile", "real", "--test", p.rust}
}

// runRustBinary runs some tests of one test binary, with an optimized weir.
func runRustBinary(ctx context.Context, s settings, r *report, p plan) {
	c := command{dir: s.root, args: append(cargoTest(p), "--")}
	c.args = append(c.args, strings.Fields(p.only)...)
	if p.ignored {
		c.args = append(c.args, "--include-ignored")
	}
	for _, test := range strings.Fields(p.skip) {
		c.args = append(c.args, "--skip", test)
	}
	for _, variable := range p.env {
		// The caller's value, of WEIR_SEEDS for example, replaces the plan's.
		if name, _, _ := strings.Cut(variable, "="); os.Getenv(name) == "" {
			c.env = append(c.env, variable)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout())
	defer cancel()
	lines := rustLines{progress: r.begin(p.name)}
	lines.progress.isFiltered = p.only != "" && s.test == ""
	lines.end(c.run(ctx, lines.read))
}

// rustLines passes results on as they arrive. libtest prints the output of failed tests only when the binary ends.
type rustLines struct {
	progress *progress
	rest     strings.Builder
	// isComplete is set by libtest's summary, which a binary that crashed or exited early lacks.
	isComplete bool
}

var resultLine = regexp.MustCompile(`^test (.+?)(?: - should panic)? \.\.\. (ok|FAILED|ignored)\b`)

func (l *rustLines) read(line []byte) {
	result := resultLine.FindStringSubmatch(string(line))
	switch {
	case result == nil:
		l.rest.Write(line)
		l.isComplete = l.isComplete || strings.HasPrefix(string(line), "test result: ")
	case result[2] == "ok":
		l.progress.pass(result[1])
	case result[2] == "ignored":
		l.progress.skip(result[1])
	default:
		name, _, _ := strings.Cut(result[1], " ") // the name of a doc test begins with its file
		l.progress.fail(result[1], "", l.progress.repeat(name))
	}
}

func (l *rustLines) end(o outcome) {
	switch {
	case !l.isComplete || o.err != nil && l.progress.failed == 0:
		l.progress.fail("the binary", l.rest.String()+o.text(), l.progress.repeat(""))
	case l.progress.failed > 0:
		l.progress.print(l.rest.String() + o.stderr)
	}
	l.progress.end(o.cpu)
}
