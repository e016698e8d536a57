// A build of deploy/Dockerfile with buildah, which pulls nothing and compiles nothing.

package quickstart

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// standInCargo records what a build was given in /record, and delivers the binary under test. Other commands are real.
const standInCargo = `#!/bin/sh -e
[ "$1" = build ] || exec /toolchain/bin/cargo --offline "$@"
echo "$WEIR_COMMIT" > /record/commit
cp -r . /record/context
install -D /weir target/release/weir
`

// standInBases stores one image under the names of the Dockerfile's bases. It returns the flags that lend the image this
// machine's programs, read-only.
func (h *home) standInBases(dockerfile string) (volumes []string) {
	h.t.Helper()
	h.write("base/stand-in/cargo", []byte(standInCargo), 0o755)
	h.write("base/stand-in/apt-get", []byte("#!/bin/sh\n"), 0o755)
	h.output("sh", "-ec", "ln -s usr/bin usr/lib usr/lib64 base; mkdir record")
	container := h.buildah("from", "scratch")
	h.buildah("copy", container, "base", "/")
	h.buildah("config", "--env", "PATH=/stand-in:/usr/local/bin:/usr/bin:/toolchain/bin", "--env", "CARGO_HOME=/cargo", container)
	for _, base := range regexp.MustCompile(`(?m)^FROM (\S+/\S+)`).FindAllStringSubmatch(dockerfile, -1) {
		h.buildah("commit", "--quiet", container, base[1])
	}
	cargoHome := cmp.Or(os.Getenv("CARGO_HOME"), filepath.Join(os.Getenv("HOME"), ".cargo"))
	for target, source := range map[string]string{
		"/usr/bin": "/usr/bin", "/usr/lib": "/usr/lib", "/usr/lib64": "/usr/lib64", "/weir": h.weir,
		"/toolchain":      strings.TrimSpace(h.output("rustc", "--print", "sysroot")),
		"/cargo/registry": filepath.Join(cargoHome, "registry"),
	} {
		// Some architectures have no /usr/lib64.
		if _, err := os.Stat(source); err == nil {
			volumes = append(volumes, "--volume", source+":"+target+":ro")
		}
	}
	return append(volumes, "--volume", filepath.Join(h.dir, "record")+":/record")
}

func TestImageFromTheDockerfile(t *testing.T) {
	h := newHome(t)
	source := h.copyCheckout()
	credentials := []string{"weir.kubeconfig", "tls.key", "certs/ca.key", "any-name", ".git/config", "deploy/values.yaml", "cli/config"}
	for _, name := range credentials {
		h.write("checkout/"+name, []byte("a credential"), 0o600)
	}
	dockerfile := filepath.Join(source, "deploy/Dockerfile")
	volumes := h.standInBases(string(readFile(t, dockerfile)))
	build := func(archive string, flags ...string) {
		t.Helper()
		h.buildah(slices.Concat([]string{"build", "--isolation", "chroot", "--pull-never", "--file", dockerfile, "--tag", "oci-archive:" + archive},
			volumes, flags, []string{source})...)
		h.unpack(archive)
	}

	build("built.tar", "--build-arg", "WEIR_COMMIT=abcdef12")
	if got, wanted := h.versionIn("built.tar", volumes...), strings.TrimSpace(h.output(h.weir, "--version")); got != wanted {
		t.Errorf("the image has %q, want %q", got, wanted)
	}
	if got := string(readFile(t, filepath.Join(h.dir, "record/commit"))); got != "abcdef12\n" {
		t.Errorf("cargo got the commit %q", got)
	}
	context := filepath.Join(h.dir, "record/context")
	for _, name := range credentials {
		if _, err := os.Stat(filepath.Join(context, name)); err == nil {
			t.Errorf("the build got %s", name)
		}
	}
	for _, name := range h.buildInputs(source) {
		if _, err := os.Stat(filepath.Join(context, name)); err != nil && !slices.Contains(credentials, name) {
			t.Errorf("the build needs %s; add it to deploy/Dockerfile.dockerignore", name)
		}
	}

	h.output("install", "-D", h.smallWeir(), "release/weir")
	h.output("cp", filepath.Join(source, "LICENSE"), "release")
	h.output(filepath.Join(source, "release/licenses.sh"), "release/licenses")
	build("released.tar", "--build-context", "binary="+filepath.Join(h.dir, "release"))
	if got := h.versionIn("released.tar", volumes...); got != "weir 1.2.3 (abcdef12)" {
		t.Errorf("the image of an unpacked release has %q", got)
	}
}

var (
	localCrate = regexp.MustCompile(`(?m)^weir-\S+ \S+ \((/[^)]+)\)`)
	notBuilt   = regexp.MustCompile(`(^|/)(tests|testdata|benches|examples)(/|\.rs$)|\.(md|proto)$`)
	inclusion  = regexp.MustCompile(`include(?:_str|_bytes)?!\("([^"]+)"\)`)
)

// buildInputs returns the files of the binary's own crates, and those that they include, relative to the checkout.
func (h *home) buildInputs(source string) (inputs []string) {
	h.t.Helper()
	tree := h.output("cargo", "tree", "--locked", "--manifest-path", filepath.Join(source, "Cargo.toml"),
		"--package", "weir-cli", "--edges", "normal,build", "--prefix", "none", "--color", "never")
	var crates []string
	for _, crate := range localCrate.FindAllStringSubmatch(tree, -1) {
		crates = append(crates, crate[1])
	}
	for path := range strings.Lines(h.output("find", append(crates, "-type", "f")...)) {
		name := strings.TrimPrefix(strings.TrimSpace(path), source+"/")
		if notBuilt.MatchString(name) {
			continue
		}
		inputs = append(inputs, name)
		compiled, _, _ := strings.Cut(string(readFile(h.t, filepath.Join(source, name))), "#[cfg(test)]\nmod tests {")
		for _, included := range inclusion.FindAllStringSubmatch(compiled, -1) {
			inputs = append(inputs, filepath.Join(filepath.Dir(name), included[1]))
		}
	}
	if !slices.Contains(inputs, "cli/src/main.rs") {
		h.t.Fatalf("the inputs of the build are %v", inputs)
	}
	slices.Sort(inputs)
	return slices.Compact(inputs)
}
