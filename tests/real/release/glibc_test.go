// Tests of the check that a release starts with glibc 2.34.

package release

import (
	"path/filepath"
	"testing"
)

// programThatNeeds links a C program with a library that gives its one function this version, as a newer glibc does.
func programThatNeeds(t *testing.T, version string) string {
	t.Helper()
	dir := t.TempDir()
	library, program := filepath.Join(dir, "libnewer.so"), filepath.Join(dir, "program")
	versions := write(t, dir, "versions", version+" { global: newer; };")
	run(t, "cc", "-shared", "-fPIC", "-Wl,--version-script="+versions, "-o", library, write(t, dir, "newer.c", "int newer() { return 0; }")).succeeds(t)
	// Weak, as Rust's import of pidfd_spawnp is. The loader demands its version nevertheless.
	source := write(t, dir, "main.c", "[[gnu::weak]] int newer(); int main() { return newer ? newer() : 0; }")
	run(t, "cc", "-std=c2x", "-o", program, source, "-Wl,--no-as-needed", library).succeeds(t)
	return program
}

func TestABinaryMayNeedGlibcUpToTheFloor(t *testing.T) {
	script := inCheckout(t, "release/glibc.sh")
	for _, version := range []string{"GLIBC_2.4", "GLIBC_2.3.4", "GLIBC_2.34"} {
		run(t, script, programThatNeeds(t, version)).succeeds(t)
	}
	for _, version := range []string{"GLIBC_2.35", "GLIBC_2.39", "GLIBC_2.100", "GLIBC_3.0", "GLIBC_ABI_DT_RELR"} {
		run(t, script, programThatNeeds(t, version)).failsWith(t, "needs "+version)
	}
}

func TestAFileThatIsNoBinaryFailsTheCheck(t *testing.T) {
	script := inCheckout(t, "release/glibc.sh")
	run(t, script, script).failsWith(t, "cannot read")
}
