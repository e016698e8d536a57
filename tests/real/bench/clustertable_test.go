// Tests of the cluster subcommand's table.

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/kubemark"
)

func TestAnUpdateReplacesOnlyItsOwnRows(t *testing.T) {
	file := filepath.Join(t.TempDir(), "performance.md")
	if err := os.WriteFile(file, []byte("<!-- "+clusterCommand+" -->\n"+endMarker+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	row := func(size int, side string, requests int, remarks ...string) clusterRow {
		measured := &kubemark.Measurement{Upstream: make([]audit.Entry, requests)}
		return clusterRow{size: size, phase: rolloutPhase, side: side, measured: measured, remarks: remarks}
	}
	run := func(keepsRows bool, rows ...clusterRow) string {
		table, err := newClusterTable("heading", clusterPlan{document: file, keepsRows: keepsRows})
		for _, row := range rows {
			if err == nil {
				err = table.add(row)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		text, _ := os.ReadFile(file)
		_, figures, _ := strings.Cut(string(text), "---|\n")
		return strings.TrimSuffix(figures, endMarker+"\n")
	}
	large, small, again := row(1_000, "direct", 1), row(100, "direct", 2), row(100, "weir", 4)
	run(false, large, row(100, "weir", 3, "pods did not start"), small)
	if got, want := run(true, again), small.String()+again.String()+large.String(); got != want {
		t.Errorf("after an update:\n%swant:\n%s", got, want)
	}
	if got := run(false, again); got != again.String() {
		t.Errorf("a new run has kept rows:\n%s", got)
	}
}
