// Tests of an instance's files.

package cluster

import (
	"os"
	"path/filepath"
	"testing"
)

func TestOnlyAnUnfinishedLineIsDroppedFromTheAuditLog(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit")
	for before, want := range map[string]string{"a\nb": "a\n", "a\nb\n": "a\nb\n", "a": "", "": ""} {
		if err := os.WriteFile(path, []byte(before), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := dropUnfinishedLine(path); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(path); err != nil || string(got) != want {
			t.Errorf("%q became %q (%v), want %q", before, got, err, want)
		}
	}
}
