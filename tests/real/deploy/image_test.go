// Checks of the Dockerfile against the manifests.

package deploy

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/manual"
)

const dockerfile = "deploy/Dockerfile"

// find returns the first capture group of a regular expression in a repository file.
func find(t *testing.T, file, expression string) string {
	t.Helper()
	hit := regexp.MustCompile("(?m)" + expression).FindStringSubmatch(must(manual.Read(file))(t))
	if hit == nil {
		t.Fatalf("%s has no %s", file, expression)
	}
	return hit[1]
}

func currentImage(t *testing.T) string { return "weir:" + find(t, "Cargo.toml", `^version = "(.*)"$`) }

func checkImage(t *testing.T, m manifests) {
	for _, w := range m.workloads(t) {
		if got := w.container().Image; got != currentImage(t) {
			t.Errorf("%s has the image %s, not %s", w.Name, got, currentImage(t))
		}
		spec := w.template.Spec.SecurityContext
		if got := find(t, dockerfile, `^USER (\d+:\d+)$`); got != fmt.Sprintf("%d:%d", *spec.RunAsUser, *spec.RunAsGroup) {
			t.Errorf("%s runs as %d:%d, the image as %s", w.Name, *spec.RunAsUser, *spec.RunAsGroup, got)
		}
		if command := w.container().Command; command != nil {
			t.Errorf("%s overrides the image's entrypoint with %v", w.Name, command)
		}
	}
}

// The long job "image" builds the Dockerfile, but with this machine's compiler in place of the base's.
func TestTheDockerfileHasANewEnoughCompiler(t *testing.T) {
	minor := func(version string) int { return must(strconv.Atoi(strings.TrimPrefix(version, "1.")))(t) }
	compiler, needed := find(t, dockerfile, `^FROM \S*rust:(1\.\d+)-`), find(t, "Cargo.toml", `^rust-version = "(.*)"$`)
	if minor(compiler) < minor(needed) {
		t.Errorf("the image is built with Rust %s, and weir needs %s", compiler, needed)
	}
}
