// The example operators, as a user would build and run them outside the checkout.

package sharding

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/manual"
	"weir.dev/tests/real/internal/modes"
)

// exampleSources are the files of the examples that sharding changes, by the language of the guide's code blocks.
var exampleSources = map[string]string{"go": "controllers/go/example/main.go", "rust": "controllers/rust/examples/site_operator.rs"}

// buildGoExample builds the example in a module of its own, which reaches the library by a replace line.
var buildGoExample = sync.OnceValues(func() (program, error) {
	module, library := built("operator-module"), inCheckout("controllers/go")
	if err := os.RemoveAll(module); err != nil {
		return program{}, err
	}
	if err := os.CopyFS(module, os.DirFS(filepath.Join(library, "example"))); err != nil {
		return program{}, err
	}
	// The other requirements come from the library's go.mod, and their checksums from its go.sum.
	for _, command := range [][]string{
		{"go", "mod", "init", "example.test/operator"},
		{"go", "mod", "edit", "-require=weir.dev/controllers@v0.0.0", "-replace=weir.dev/controllers=" + library},
		{"cp", filepath.Join(library, "go.sum"), "."},
	} {
		if err := runIn(module, command...); err != nil {
			return program{}, err
		}
	}
	return goBuild(module, "operator", "-mod=mod", ".")
})

func examples(t *testing.T) []program {
	inGo, err := buildGoExample()
	must(t, err)
	return []program{inGo, rustExample(t, "site_operator")}
}

// defineSites creates the examples' custom resource.
var defineSites = sync.OnceValue(func() error {
	text, err := os.ReadFile(inCheckout("controllers/site-crd.yaml"))
	if err != nil {
		return err
	}
	definition, err := yaml.YAMLToJSON(text)
	if err != nil {
		return err
	}
	return admin.RESTClient().Post().AbsPath("/apis/apiextensions.k8s.io/v1/customresourcedefinitions").
		SetHeader("Content-Type", "application/json").Body(definition).Do(context.Background()).Error()
})

func TestExamplesShareTheSites(t *testing.T) {
	t.Parallel()
	g := newGroup(t, throughWeir, nil, examples(t)...)
	must(t, defineSites())
	user := plane.Upstream(cluster.AdminToken, "weir-suite/sites")
	defer user.Close()
	sites := "/apis/example.weir.dev/v1/namespaces/" + g.namespace + "/sites"
	g.await("the resource to be served", func() error {
		_, err := user.Write(t.Context(), http.MethodGet, sites, nil)
		return err
	})
	for _, p := range g.programs {
		g.members = append(g.members, startMember(t, launch{program: p, server: g.server, token: memberUser, namespace: g.namespace}))
	}
	g.await("two halves", func() error {
		held := g.table().Held
		return unless(slices.Equal(slices.Collect(maps.Values(held)), []int{128, 128}), "the table is %v", held)
	})

	const count = 30
	inParallel(t, count, func(i int) error {
		site := fmt.Appendf(nil, `{"apiVersion":"example.weir.dev/v1","kind":"Site","metadata":{"name":"site-%d"},"spec":{"content":"site-%[1]d"}}`, i)
		_, err := user.Write(t.Context(), http.MethodPost, sites, site)
		return err
	})
	g.await("a page and a status for each site", func() error {
		var list struct {
			Items []struct {
				Metadata struct{ Name string }
				Status   struct{ ObservedGeneration int }
			}
		}
		must(t, json.Unmarshal(user.Get(t, sites).Body, &list))
		for _, site := range list.Items {
			name := site.Metadata.Name
			page, err := admin.CoreV1().ConfigMaps(g.namespace).Get(t.Context(), name, metav1.GetOptions{})
			if err != nil || page.Data["index.html"] != name || site.Status.ObservedGeneration != 1 {
				return fmt.Errorf("%s has the status %+v and the page %v (%v)", name, site.Status, page, err)
			}
		}
		return unless(len(list.Items) == count, "%d sites", len(list.Items))
	})
	assertWeirNamesTheOwners(t, g)
	for _, m := range g.members {
		if m.proxy.recorded().otherWrites == 0 {
			t.Errorf("the %s example wrote nothing", m.language)
		}
		g.terminate(m)
		g.awaitExit(m, 0)
	}
	if held := g.table().Held; len(held) > 0 {
		t.Errorf("the table still has %v", held)
	}
}

func TestExamplesNameTheMissingRights(t *testing.T) {
	t.Parallel()
	g := newGroup(t, gateOff, nil)
	for _, p := range examples(t) {
		m := startMember(t, launch{program: p, server: g.server, token: cluster.BobToken, namespace: g.namespace})
		g.awaitExit(m, 1)
		if !strings.Contains(m.Tail(), "grant get, create and patch on leases") {
			t.Errorf("the %s example names no remedy:\n%s", p.language, m.Tail())
		}
	}
}

func TestTheGuideShowsTheTenLinesOfTheExamples(t *testing.T) {
	lines := func(text string) (all []string) {
		for line := range strings.Lines(text) {
			if line = strings.Join(strings.Fields(line), " "); strings.HasSuffix(line, " // sharding") {
				all = append(all, line)
			}
		}
		return all
	}
	page, err := manual.Read(guide)
	must(t, err)
	for language, path := range exampleSources {
		source, err := manual.Read(path)
		must(t, err)
		changed := lines(source)
		t.Logf("%s: lines changed in an existing controller: %d, bound 10", language, len(changed))
		if len(changed) == 0 || len(changed) > 10 {
			t.Errorf("%s marks %d lines", path, len(changed))
		}
		if shown := lines(regexp.MustCompile("(?s)```" + language + "\n.*?```").FindString(page)); !slices.Equal(shown, changed) {
			t.Errorf("the guide shows\n%s\n%s has\n%s", strings.Join(shown, "\n"), path, strings.Join(changed, "\n"))
		}
	}
}

// TestTheCrateIsAGitDependency compiles the Rust example against the checkout's last commit.
func TestTheCrateIsAGitDependency(t *testing.T) {
	modes.SkipUnlessLong(t)
	page, err := manual.Read(guide)
	must(t, err)
	dependencies := regexp.MustCompile("(?s)```toml\n(.*?)```").FindStringSubmatch(page)
	if dependencies == nil {
		t.Fatal("the guide has no dependencies for Cargo.toml")
	}
	project := t.TempDir()
	manifest := "[package]\nname = \"operator\"\nedition = \"2024\"\n\n" +
		strings.Replace(dependencies[1], "file:///path/to/weir", "file://"+inCheckout(""), 1) + exampleDependencies
	must(t, writeFile(filepath.Join(project, "Cargo.toml"), manifest))
	must(t, os.Mkdir(filepath.Join(project, "src"), 0o755))
	must(t, runIn(project, "cp", inCheckout(exampleSources["rust"]), "src/main.rs"))
	must(t, runIn(project, "cp", inCheckout("Cargo.lock"), "."))
	must(t, runIn(project, "env", "CARGO_TARGET_DIR="+built("outside"), "cargo", "check", "--quiet"))
	lock, err := os.ReadFile(filepath.Join(project, "Cargo.lock"))
	must(t, err)
	if crates := regexp.MustCompile(`name = "weir-.*"`).FindAllString(string(lock), -1); len(crates) != 1 {
		t.Errorf("the project depends on %v, want weir-sharding alone", crates)
	}
}

// exampleDependencies are those that the Rust example would have without sharding.
const exampleDependencies = `
anyhow = "1"
futures-util = { version = "0.3", default-features = false }
k8s-openapi = { version = "0.29", features = ["latest"] }
kube = { version = "5", default-features = false, features = ["client", "runtime", "rustls-tls", "ring"] }
serde = { version = "1", features = ["derive"] }
serde_json = "1"
tokio = { version = "1", features = ["macros", "rt-multi-thread", "signal"] }
tracing = "0.1"
tracing-subscriber = { version = "0.3", default-features = false, features = ["fmt"] }
`
