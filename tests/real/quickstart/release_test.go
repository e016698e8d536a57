// A test of `make dist`.

package quickstart

import (
	"bytes"
	"debug/elf"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestReleaseRunsOutsideTheCheckout also covers `cargo install --locked --git`, with which the release is built.
func TestReleaseRunsOutsideTheCheckout(t *testing.T) {
	h := newHome(t)
	root := checkout(t)
	commit := h.output("git", "-C", root, "rev-parse", "HEAD")[:8]
	version := regexp.MustCompile(`(?m)^version = "(.*)"`).FindStringSubmatch(h.output("git", "-C", root, "show", commit+":Cargo.toml"))[1]
	out, err := exec.CommandContext(t.Context(), filepath.Join(root, "release/dist.sh"), h.dir).CombinedOutput()
	if err != nil {
		t.Fatalf("dist.sh: %v\n%s", err, out)
	}
	if !regexp.MustCompile(`Compiling.* weir-core `).Match(out) {
		t.Errorf("the release was not compiled:\n%s", out)
	}
	verified := regexp.MustCompile(`(?m)^(.*): OK$`).FindAllStringSubmatch(h.output("sha256sum", "--check", "SHA256SUMS"), -1)
	if len(verified) != 3 {
		t.Fatalf("SHA256SUMS has %v, want the archive, the chart and the image", verified)
	}
	archive, chart, image := verified[0][1], verified[1][1], verified[2][1]
	if manifests := h.output("helm", "template", "weir", chart, "--kube-version", "1.31.0"); !strings.Contains(manifests, `image: "weir:`+version+`"`) {
		t.Errorf("the chart does not run weir %s:\n%s", version, manifests)
	}

	h.output("tar", "-xzf", archive)
	unpacked := filepath.Join(h.dir, strings.TrimSuffix(archive, ".tar.gz"))
	h.assertFiles(unpacked, licenseFiles...)
	h.assertFiles(unpacked, "completions/weir.bash", "completions/_weir", "completions/weir.fish")
	h.assertFiles(unpacked, "README.txt", "manual/index.html", "manual/docs/guides/runbook.html", "manual/searchindex*.js")
	h.weir = filepath.Join(unpacked, "weir")
	assertStripped(t, h.weir)
	wanted := "weir " + version + " (" + commit + ")"
	if got := h.output(h.weir, "--version"); got != wanted+"\n" {
		t.Errorf("weir --version printed %q, want %q", got, wanted)
	}
	h.assertDevWorks(complaint)

	h.output("skopeo", "inspect", "docker-archive:"+image+":weir:"+version)
	if got := h.versionIn(image); got != wanted {
		t.Errorf("the image has %q, want %q", got, wanted)
	}
}

func assertStripped(t *testing.T, path string) {
	t.Helper()
	binary, err := elf.NewFile(bytes.NewReader(readFile(t, path)))
	if err != nil {
		t.Fatal(err)
	}
	if binary.Section(".symtab") != nil {
		t.Errorf("%s is not stripped", path)
	}
}
