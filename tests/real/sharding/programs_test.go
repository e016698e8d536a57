// Finds and builds the members' executables.

package sharding

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"weir.dev/tests/real/internal/manual"
)

// target is cargo's target directory. The Go programs are kept there too, which saves linking them again.
var target = cmp.Or(os.Getenv("CARGO_TARGET_DIR"), filepath.Join(os.Getenv("HOME"), ".cache/weir-target"))

// inCheckout returns the absolute path of a file of the repository.
func inCheckout(path string) string {
	root, err := manual.Checkout()
	if err != nil {
		panic(err)
	}
	return filepath.Join(root, path)
}

func built(name string) string { return filepath.Join(target, "sharding", name) }

// runIn runs a build at a low priority, since members of other tests have to renew their Leases meanwhile.
func runIn(dir string, args ...string) error {
	command := exec.Command("nice", args...)
	command.Dir = dir
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w\n%s", args, err, out)
	}
	return nil
}

func writeFile(path, text string) error {
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644))
}

// buildTurn keeps the programs from compiling their common dependencies at once.
var buildTurn sync.Mutex

// goBuild builds a program with the dependencies that its module names. The arguments end with its package.
func goBuild(module, name string, args ...string) (program, error) {
	buildTurn.Lock()
	defer buildTurn.Unlock()
	return goBuildWith("GOWORK=off", module, name, args...)
}

func goBuildWith(workspace, module, name string, args ...string) (program, error) {
	command := append([]string{"env", workspace, "go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", built(name)}, args...)
	return program{language: "go", path: built(name)}, runIn(module, command...)
}

// newestDependencies makes a workspace in dir, in which the library has the versions of these tests. It returns the
// environment variable that selects the workspace.
func newestDependencies(dir, library string) (string, error) {
	return "GOWORK=" + filepath.Join(dir, "go.work"), runIn(dir, "go", "work", "init", library, inCheckout("tests/real"))
}

// buildMember builds a library's recording member with the newest dependencies. It has several workers, so with
// controller-runtime 0.24 it would sometimes deadlock in the priority queue as it stops. The other programs have one
// worker, and keep the oldest dependencies.
func buildMember(library, name string, flags ...string) (program, error) {
	dir, err := os.MkdirTemp("", "weir-workspace-")
	if err != nil {
		return program{}, err
	}
	defer os.RemoveAll(dir)
	workspace, err := newestDependencies(dir, library)
	if err != nil {
		return program{}, err
	}
	return goBuildWith(workspace, library, name, append(flags, "./internal/member")...)
}

var buildGoMember = sync.OnceValues(func() (program, error) {
	return buildMember(inCheckout("controllers/go"), "member")
})

func goMember(t testing.TB) program {
	p, err := buildGoMember()
	must(t, err)
	return p
}

func rustMember(t testing.TB) program { return rustExample(t, "sharded_member") }

// rustExample finds a program that the gate's cargo build has made.
func rustExample(t testing.TB, name string) program {
	path := filepath.Join(target, "real/examples", name)
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("%v; build it with `tests/with-build-cache.sh cargo build --profile real --workspace --example %s`", err, name)
	}
	return program{language: "rust", path: path}
}
