// Tests of `make image`. The package nodes runs its archive on real nodes.

package quickstart

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/manual"
)

const (
	labelPrefix = "org.opencontainers.image."
	// noRandomInstruction clears ARMV8_RNG of aws-lc's arm_arch.h.
	noRandomInstruction = "OPENSSL_armcap=~0x20000"
)

// imageConfig is what `skopeo inspect --config` prints.
type imageConfig struct {
	Architecture string
	Config       struct {
		User       string
		Entrypoint []string
		Env        []string
		Labels     map[string]string
	}
}

func checkout(t *testing.T) string {
	t.Helper()
	root, err := manual.Checkout()
	if err != nil {
		t.Fatal(err)
	}
	return root
}

// output runs a program that must succeed, with the test's environment, and returns its stdout.
func (h *home) output(program string, args ...string) string {
	h.t.Helper()
	command := exec.CommandContext(h.t.Context(), program, args...)
	var stderr bytes.Buffer
	command.Dir, command.Env, command.Stderr = h.dir, append(os.Environ(), "TMPDIR="+h.dir), &stderr
	out, err := command.Output()
	if err != nil {
		h.t.Fatalf("%s %q: %v\n%s%s", program, args, err, out, &stderr)
	}
	return string(out)
}

// buildah runs buildah with a store in the home directory.
func (h *home) buildah(args ...string) string {
	h.t.Helper()
	store := []string{"--root", filepath.Join(h.dir, "store"), "--runroot", filepath.Join(h.dir, "run"), "--storage-driver", "vfs"}
	return strings.TrimSpace(h.output("buildah", append(store, args...)...))
}

// copyCheckout copies the files that git does not ignore, with new times and for their owner only.
func (h *home) copyCheckout() string {
	h.t.Helper()
	const script = `umask 077; mkdir checkout
		git -C "$1" ls-files -z --cached --others --exclude-standard |
			tar -c -C "$1" --ignore-failed-read --null -T - | tar -x -C checkout --touch --no-same-permissions`
	h.output("bash", "-euo", "pipefail", "-c", script, "bash", checkout(h.t))
	return filepath.Join(h.dir, "checkout")
}

// unpack checks an image's platform, user, entry point, environment and licences. It returns its configuration and its root directory.
func (h *home) unpack(archive string) (imageConfig, string) {
	h.t.Helper()
	var config imageConfig
	if err := json.Unmarshal([]byte(h.output("skopeo", "inspect", "--config", "oci-archive:"+archive)), &config); err != nil {
		h.t.Fatal(err)
	}
	if config.Architecture != runtime.GOARCH || config.Config.User != "65532:65532" ||
		!slices.Equal(config.Config.Entrypoint, []string{"/usr/local/bin/weir"}) || !slices.Contains(config.Config.Env, noRandomInstruction) {
		h.t.Errorf("the image's configuration is %+v", config)
	}
	container := h.buildah("from", "--quiet", "--pull-never", "oci-archive:"+archive)
	files := h.buildah("mount", container)
	h.assertFiles(filepath.Join(files, "usr/share/doc/weir"), licenseFiles...)
	return config, files
}

var licenseFiles = []string{
	"LICENSE", "licenses/INDEX", "licenses/Cargo.lock", "licenses/tokio-1*/LICENSE", "licenses/tikv-jemalloc-sys-*/jemalloc/COPYING",
}

func (h *home) assertFiles(dir string, patterns ...string) {
	h.t.Helper()
	for _, pattern := range patterns {
		if found, _ := filepath.Glob(filepath.Join(dir, pattern)); len(found) == 0 || len(readFile(h.t, found[0])) == 0 {
			h.t.Errorf("%s lacks %s", dir, pattern)
		}
	}
}

// versionIn runs `weir --version` in a container of the archive's image, as the image's user.
func (h *home) versionIn(archive string, flags ...string) string {
	h.t.Helper()
	container := h.buildah("from", "--quiet", "--pull-never", "oci-archive:"+archive)
	return h.buildah(slices.Concat([]string{"run", "--isolation", "chroot"}, flags, []string{container, "--", "weir", "--version"})...)
}

func TestImageRunsAndIsReproducible(t *testing.T) {
	h := newHome(t)
	source := h.copyCheckout()
	h.output("bash", "-c", `umask 077; make --directory "$1" image WEIR_BIN="$2" IMAGE=`, "bash", source, h.weir)
	archive := filepath.Join(source, "target/weir-image.tar")
	h.output(filepath.Join(checkout(t), "release/image.sh"), h.weir, "second.tar")
	if !bytes.Equal(readFile(t, archive), readFile(t, filepath.Join(h.dir, "second.tar"))) {
		t.Error("another checkout, time and umask give another archive")
	}

	wanted := strings.TrimSpace(h.output(h.weir, "--version"))
	if got := h.versionIn(archive); got != wanted {
		t.Errorf("the image has %q, want %q", got, wanted)
	}
	_, files := h.unpack(archive)
	h.assertFiles(files, "etc/ssl/certs/ca-certificates.crt")
	assertStripped(t, filepath.Join(files, "usr/local/bin/weir"))
	// This transport reads manifest.json and verifies the layer against the configuration, as `docker load` does.
	h.output("skopeo", "copy", "--quiet", "docker-archive:"+archive+":weir:"+strings.Fields(wanted)[1], "dir:loaded")
}

// smallWeir compiles a program that prints a version, which is much quicker to pack than weir.
func (h *home) smallWeir() string {
	h.t.Helper()
	h.output("cc", "-o", "small", h.write("small.c", []byte("#include <stdio.h>\nint main() { puts(\"weir 1.2.3 (abcdef12)\"); }"), 0o600))
	return filepath.Join(h.dir, "small")
}

func TestImageHasTheNameThatAKubeletAsksFor(t *testing.T) {
	h := newHome(t)
	small := h.smallWeir()
	for name, wanted := range map[string]string{
		"":                           "docker.io/library/weir:1.2.3",
		"team/weir:v1.0":             "docker.io/team/weir:v1.0",
		"localhost/weir:local":       "localhost/weir:local",
		"weir.test:5000/a/b_c:local": "weir.test:5000/a/b_c:local",
	} {
		h.output(filepath.Join(checkout(t), "release/image.sh"), small, "image.tar", name)
		var index struct {
			Manifests []struct{ Annotations map[string]string }
		}
		if err := json.Unmarshal([]byte(h.output("tar", "-xOf", "image.tar", "index.json")), &index); err != nil {
			t.Fatal(err)
		}
		if got := index.Manifests[0].Annotations["io.containerd.image.name"]; got != wanted {
			t.Errorf("containerd would import %q as %q, want %q", name, got, wanted)
		}
		h.output("skopeo", "inspect", "docker-archive:image.tar:"+wanted)
	}
	config, _ := h.unpack("image.tar")
	if labels := config.Config.Labels; labels[labelPrefix+"version"] != "1.2.3" || labels[labelPrefix+"revision"] != "abcdef12" {
		t.Errorf("the labels are %v", labels)
	}
}

func TestImageNamesAMistake(t *testing.T) {
	h := newHome(t)
	weir := cluster.WeirBinary()
	for _, c := range []struct {
		args    []string
		message string
	}{
		{[]string{weir}, "usage: "},
		{[]string{"missing", "image.tar"}, "missing is not a weir binary"},
		{[]string{"/bin/true", "image.tar"}, "/bin/true is not a weir binary"},
		{[]string{weir, "."}, ". is a directory"},
		{[]string{h.smallWeir(), "small"}, "would overwrite the binary"},
		// The guide's command, if REGISTRY is not set.
		{[]string{weir, "image.tar", "/weir:local"}, `"/weir:local" is not a lower-case image name with a tag`},
		{[]string{weir, "image.tar", "weir.test:5000/weir"}, "with a tag"},
		{[]string{weir, "image.tar", `weir:"a"`}, "with a tag"},
	} {
		command := exec.CommandContext(t.Context(), filepath.Join(checkout(t), "release/image.sh"), c.args...)
		command.Dir = h.dir
		if out, err := command.CombinedOutput(); err == nil || !strings.Contains(string(out), c.message) {
			t.Errorf("%q: want a failure with %q: %v\n%s", c.args, c.message, err, out)
		}
	}
	if _, err := os.Stat(filepath.Join(h.dir, "image.tar")); err == nil {
		t.Error("a failure has left an archive")
	}
}
