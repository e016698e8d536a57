// Tests of publishing.

package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestPublishReplacesOnlyItsOwnSection(t *testing.T) {
	const other = "text\n<!-- a b -->\nother\n<!-- end -->\n"
	for before, after := range map[string]string{
		other + "<!-- a -->\nold\n<!-- end -->\n" + other: other + "<!-- a -->\nnew\n<!-- end -->\n" + other,
		other:                  other,
		"<!-- a -->\n" + other: "<!-- a -->\n" + other,
	} {
		file := filepath.Join(t.TempDir(), "performance.md")
		if err := os.WriteFile(file, []byte(before), 0o600); err != nil {
			t.Fatal(err)
		}
		err := publish(file, "a", "new\n")
		if got, _ := os.ReadFile(file); string(got) != after || (err != nil) != (before == after) {
			t.Errorf("%q became %q: %v", before, got, err)
		}
	}
}
