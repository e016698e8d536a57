// Runs a Rust test binary and reads libtest's output.

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// rustBinary is a test executable that cargo built.
type rustBinary struct {
	name string // of the job: the crate's directory, and the target's name for an integration test or a further binary
	path string
	dir  string // of the crate
}

// parseArtifact reads one message of `cargo --message-format json`.
func parseArtifact(line []byte) (binary rustBinary, isTest bool) {
	var message struct {
		Executable   string
		ManifestPath string `json:"manifest_path"`
		Profile      struct{ Test bool }
		Target       struct {
			Name string
			Kind []string
		}
	}
	if json.Unmarshal(line, &message) != nil || message.Executable == "" || !message.Profile.Test {
		return rustBinary{}, false
	}
	dir := filepath.Dir(message.ManifestPath)
	name := "rust/" + filepath.Base(dir)
	if slices.Contains(message.Target.Kind, "test") || slices.Contains(message.Target.Kind, "bin") && message.Target.Name != "weir" {
		name += "/" + message.Target.Name
	}
	return rustBinary{name: name, path: message.Executable, dir: dir}, true
}

func rustJobs(s settings, binaries []rustBinary) []job {
	doc := command{dir: s.root, args: []string{"cargo", "test", "--workspace", "--doc", "--no-fail-fast", "--", s.test}}
	jobs := []job{rustJob(s, "rust/doc", doc)}
	for _, binary := range binaries {
		// The environment that cargo gives a test.
		env := []string{"CARGO_MANIFEST_DIR=" + binary.dir, "CARGO_BIN_EXE_weir=" + filepath.Join(s.target, "debug/weir")}
		if s.long {
			env = append(env, "WEIR_SEEDS="+cmp.Or(os.Getenv("WEIR_SEEDS"), "20000"))
		}
		args := []string{binary.path, "--test-threads", cmp.Or(os.Getenv("RUST_TEST_THREADS"), "8"), s.test}
		if exclusive := exclusiveRust[binary.name]; len(exclusive) > 0 && s.test == "" {
			alone := append([]string{binary.path, "--test-threads", "1"}, exclusive...)
			j := rustJob(s, binary.name+"-exclusive", command{dir: binary.dir, args: alone, env: env})
			j.exclusive = true
			jobs = append(jobs, j)
			for _, test := range exclusive {
				args = append(args, "--skip", test)
			}
		}
		j := rustJob(s, binary.name, command{dir: binary.dir, args: args, env: env})
		j.exclusive = binary.name == saturatingRust
		jobs = append(jobs, j)
		if s.long && binary.name == shardedRust {
			j = rustJob(s, binary.name+replicasSuffix, command{dir: binary.dir, args: args, env: append(slices.Clone(env), allReplicas)})
			j.exclusive = true
			jobs = append(jobs, j)
		}
	}
	return jobs
}

func rustJob(s settings, name string, c command) job {
	timeout := 20 * time.Minute
	if s.long {
		timeout = 12 * time.Hour
	}
	return job{name: name, seconds: rustSeconds[name], run: func(ctx context.Context, r *report) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		lines := rustLines{progress: r.begin(name)}
		lines.end(c.run(ctx, lines.read))
	}}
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
		l.progress.fail(result[1], "", strings.Replace(l.progress.repeat(name), "-exclusive", "", 1))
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
