// Runs a Go package and reads the events of `go test -json`.

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"path/filepath"
	"regexp"
	"strings"
)

func runGo(ctx context.Context, s settings, r *report, p plan) {
	args := []string{"go", "test", "./" + p.dir, "-json", "-count=1", "-vet=off", "-timeout", s.timeout().String(), "-run", p.only, "-skip", p.skip}
	if p.threads != "" {
		args = append(args, "-parallel", p.threads)
	}
	// Go links a test binary for every run, unless it finds a current one in the place of -o.
	args = append(args, "-ldflags=-s -w", "-o", filepath.Join(s.target, "go-tests", p.name)+"/")
	c := command{dir: filepath.Join(s.root, cmp.Or(p.module, "tests/real")), args: args, env: append([]string{"WEIR_BIN=" + weirBinary(s)}, p.env...)}
	events := newGoEvents(r.begin(p.name))
	events.progress.isFiltered = p.only != "" && s.test == ""
	events.end(c.run(ctx, events.read))
}

// goEvents passes results on as they arrive. It keeps a test's output until the test ends.
type goEvents struct {
	progress *progress
	output   map[string]*strings.Builder // by test; "" is the package itself
}

func newGoEvents(p *progress) *goEvents {
	return &goEvents{progress: p, output: map[string]*strings.Builder{}}
}

var seedLine = regexp.MustCompile(`^\s*(?:\S+\.go:\d+: )?WEIR_SEED=(\d+)`)

// repeatsLine has the number of reads that the package has repeated so far because weir passed them for slowness.
var repeatsLine = regexp.MustCompile(`WEIR_REPEATS=(\d+)`)

func (g *goEvents) read(line []byte) {
	var event struct{ Action, Test, Output string }
	if json.Unmarshal(line, &event) != nil {
		event.Action, event.Output = "output", string(line)
	}
	if event.Action == "output" || event.Action == "build-output" {
		if g.output[event.Test] == nil {
			g.output[event.Test] = &strings.Builder{}
		}
		g.output[event.Test].WriteString(event.Output)
		if seed := seedLine.FindStringSubmatch(event.Output); seed != nil {
			g.progress.seed = seed[1]
		}
		if repeats := repeatsLine.FindStringSubmatch(event.Output); repeats != nil {
			g.progress.repeatedReads = repeats[1]
		}
	}
	if event.Test == "" {
		return
	}
	switch event.Action {
	case "pass":
		g.progress.pass(event.Test)
	case "skip":
		g.progress.skip(event.Test)
	case "fail":
		top, _, _ := strings.Cut(event.Test, "/")
		g.progress.fail(event.Test, g.text(event.Test), g.progress.repeat(top))
	default:
		return
	}
	delete(g.output, event.Test)
}

func (g *goEvents) text(test string) string {
	if output := g.output[test]; output != nil {
		return output.String()
	}
	return ""
}

// end reports what no test's result explains: a build error, a panic, a timeout, a control plane that did not start.
func (g *goEvents) end(o outcome) {
	var rest strings.Builder
	for test := range g.output {
		rest.WriteString(g.text(test))
	}
	hasUnfinished := len(g.output) > 1
	if o.err != nil && (g.progress.failed == 0 || hasUnfinished) {
		g.progress.fail("the package", rest.String()+o.text(), g.progress.repeat(""))
	}
	g.progress.end(o.cpu)
}
