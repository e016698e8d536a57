// A test of `make dist`.

package quickstart

import (
	"debug/elf"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"weir.dev/tests/real/manual"
)

// TestReleaseRunsOutsideTheCheckout also covers `cargo install --locked --git`, with which the release is built.
func TestReleaseRunsOutsideTheCheckout(t *testing.T) {
	checkout, err := manual.Checkout()
	if err != nil {
		t.Fatal(err)
	}
	h := newHome(t)
	run := func(program string, args ...string) string {
		t.Helper()
		command := exec.CommandContext(t.Context(), program, args...)
		command.Dir = h.dir
		out, err := command.CombinedOutput()
		if err != nil {
			t.Fatalf("%s %q: %v\n%s", program, args, err, out)
		}
		return string(out)
	}
	version := string(regexp.MustCompile(`(?m)^version = "(.*)"`).FindSubmatch(readFile(t, filepath.Join(checkout, "Cargo.toml")))[1])
	out := run(filepath.Join(checkout, "deploy/dist.sh"), h.dir)
	builds := 1
	if os.Getenv("WEIR_PGO") == "1" {
		builds = 2
	}
	if strings.Contains(out, "built with profile-guided optimization") != (builds == 2) || strings.Contains(out, "hash mismatch") {
		t.Errorf("the release must use a profile only with WEIR_PGO=1, and then one of its own code:\n%s", out)
	}
	if strings.Contains(out, "did not exit within") {
		t.Errorf("the training lost the profile of a process:\n%s", out)
	}
	if len(regexp.MustCompile(`Compiling.* weir-core `).FindAllString(out, -1)) != builds {
		t.Errorf("the release was not compiled %d times:\n%s", builds, out)
	}
	verified := regexp.MustCompile(`(?m)^(.*): OK$`).FindAllStringSubmatch(run("sha256sum", "--check", "SHA256SUMS"), -1)
	if len(verified) != 2 {
		t.Fatalf("SHA256SUMS has %v, want the archive and the chart", verified)
	}
	archive, chart := verified[0][1], verified[1][1]
	if manifests := run("helm", "template", "weir", chart, "--kube-version", "1.31.0"); !strings.Contains(manifests, `image: "weir:`+version+`"`) {
		t.Errorf("the chart does not run weir %s:\n%s", version, manifests)
	}

	run("tar", "-xzf", archive)
	unpacked := filepath.Join(h.dir, strings.TrimSuffix(archive, ".tar.gz"))
	for _, pattern := range []string{
		"LICENSE", "completions/weir.bash", "completions/_weir", "completions/weir.fish",
		"licenses/INDEX", "licenses/tokio-1*/LICENSE", "licenses/tikv-jemalloc-sys-*/jemalloc/COPYING",
	} {
		if found, _ := filepath.Glob(filepath.Join(unpacked, pattern)); len(found) == 0 || len(readFile(t, found[0])) == 0 {
			t.Errorf("the archive lacks %s", pattern)
		}
	}
	h.weir = filepath.Join(unpacked, "weir")
	if got := run(h.weir, "--version"); got != "weir "+version+"\n" {
		t.Errorf("weir --version printed %q, want %s", got, version)
	}
	binary, err := elf.Open(h.weir)
	if err != nil {
		t.Fatal(err)
	}
	defer binary.Close()
	if binary.Section(".symtab") != nil {
		t.Error("the binary is not stripped")
	}
	if binary.Section("__llvm_prf_cnts") != nil {
		t.Error("the binary is the instrumented one")
	}
	h.assertDevWorks(complaint)
}
