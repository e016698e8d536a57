// The Go module as a dependency: with old and new versions of its own dependencies, and from a git revision.

package sharding

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/manual"
	"weir.dev/tests/real/internal/modes"
)

func TestModulePassesWithItsOldestAndNewestDependencies(t *testing.T) {
	modes.SkipUnlessLong(t)
	library := inCheckout("controllers/go")
	newest, err := newestDependencies(t.TempDir(), library)
	must(t, err)
	tested := map[string]bool{}
	for _, setting := range []string{"GOWORK=off", newest} {
		list := exec.Command("env", setting, "go", "-C", library, "list", "-m", "k8s.io/client-go", "sigs.k8s.io/controller-runtime")
		versions, err := list.Output()
		must(t, err)
		t.Logf("with\n%s", versions)
		tested[string(versions)] = true
		must(t, runIn(library, "env", setting, "go", "test", "-count=1", "-vet=off", "-parallel=8", "-ldflags=-s -w", "./..."))
	}
	if len(tested) != 2 {
		t.Error("both runs had the same versions")
	}
}

// TestModuleComesFromAGitRevision builds the example with the guide's commands, against the checkout's last commit.
func TestModuleComesFromAGitRevision(t *testing.T) {
	modes.SkipUnlessLong(t)
	page, err := manual.Read(guide)
	must(t, err)
	commands := regexp.MustCompile("(?s)```sh\n(export GOPRIVATE=.*?)```").FindStringSubmatch(page)
	if commands == nil {
		t.Fatal("the guide has no commands for go.mod")
	}
	revision, err := exec.Command("git", "-C", inCheckout(""), "rev-parse", "HEAD").Output()
	must(t, err)
	project := t.TempDir()
	must(t, os.CopyFS(project, os.DirFS(inCheckout("controllers/go/example"))))
	script := "go mod init example.test/operator\n" + commands[1] + "go build -buildvcs=false -ldflags='-s -w' ."
	// git reads the checkout in place of the guide's host.
	must(t, runIn(project, "env", "REVISION="+strings.TrimSpace(string(revision)), "GIT_ALLOW_PROTOCOL=https:file", "GIT_CONFIG_COUNT=1",
		"GIT_CONFIG_KEY_0=url.file://"+inCheckout("")+".insteadOf", "GIT_CONFIG_VALUE_0=https://git.example.com/weir", "sh", "-ec", script))
}
