// The target directory that checkouts share.

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// Both checkouts are older than the first build, so Cargo alone would run the first one's program twice.
func TestEachCheckoutRunsItsOwnBuild(t *testing.T) {
	target := t.TempDir()
	for _, name := range []string{"first", "second"} {
		files := map[string]string{
			"Cargo.toml":  "[package]\nname = \"weir-probe\"\nedition = \"2024\"\n[workspace]\n",
			"src/main.rs": `fn main() { print!("` + name + `") }`,
		}
		for _, script := range []string{"tests/with-build-cache.sh", "tests/forget-build.sh"} {
			text, err := os.ReadFile(filepath.Join("../../../..", script))
			if err != nil {
				t.Fatal(err)
			}
			files[script] = string(text)
		}
		command := exec.CommandContext(t.Context(), "tests/with-build-cache.sh", "cargo", "run", "--quiet", "--offline")
		command.Dir = writeOldFiles(t, files)
		command.Env = append(os.Environ(), "CARGO_TARGET_DIR="+target)
		if out, err := command.CombinedOutput(); err != nil || string(out) != name {
			t.Errorf("the %s checkout printed %q (%v)", name, out, err)
		}
	}
}

// writeOldFiles returns a new directory whose files were last changed an hour ago.
func writeOldFiles(t *testing.T, files map[string]string) string {
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(path, time.Time{}, time.Now().Add(-time.Hour)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
