// Tests of tables that accumulate runs.

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/kubemark"
)

var testLayout = tableLayout{command: "make x", names: []string{"nodes", "load", "side"}, figures: []string{"CPU s"}, loads: []string{"idle", "busy"}}

// testPage is a page with an empty section for testLayout.
type testPage struct {
	t    *testing.T
	file string
	runs int
}

func newTestPage(t *testing.T) *testPage {
	file := filepath.Join(t.TempDir(), "page.md")
	if err := os.WriteFile(file, []byte("<!-- make x -->\n"+endMarker), 0o600); err != nil {
		t.Fatal(err)
	}
	return &testPage{t: t, file: file}
}

// newRun takes rows such as "100 idle weir 1.5". The binary has the name of its version.
func (p *testPage) newRun(version string, rows ...string) tableRun {
	p.runs++
	c := conditions{Time: fmt.Sprint("day ", p.runs), Hardware: "2 cores", Load: fmt.Sprint(p.runs), Weir: version, Binary: version}
	run := testLayout.newRun(c, "a cluster")
	for _, row := range rows {
		cells := strings.Fields(row)
		run.Rows = append(run.Rows, runRow{Names: cells[:3], Figures: cells[3:]})
	}
	return run
}

// publish returns the page.
func (p *testPage) publish(run tableRun) string {
	p.t.Helper()
	if err := testLayout.publishRun(p.file, run); err != nil {
		p.t.Fatal(err)
	}
	return readText(p.t, p.file)
}

func readText(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func assertRows(t *testing.T, page string, rows ...string) {
	t.Helper()
	if want := "---|\n" + strings.Join(rows, "\n") + "\n" + endMarker; !strings.HasSuffix(page, want) {
		t.Errorf("the page is\n%s\nwant it to end in\n%s", page, want)
	}
}

func TestSeparateRunsGiveTheMedianAndTheRange(t *testing.T) {
	p := newTestPage(t)
	p.publish(p.newRun("1.0", "1,000 idle direct 7.0", "100 busy direct 5.0", "100 idle weir 9.5", "100 idle direct 1.0"))
	p.publish(p.newRun("1.0", "100 idle weir 12.0"))
	got := p.publish(p.newRun("1.0", "100 idle weir 10.1"))
	const want = "<!-- make x -->\n`make x` on day 1 to day 3; 2 cores, load 1, 2, 3; weir 1.0; a cluster.\n" + `
| nodes | load | side | runs | CPU s |
|---|---|---|---|---|
| 100 | idle | direct | 1 | 1.0 |
| 100 | idle | weir | 3 | 10.1 (9.5 to 12.0) |
| 100 | busy | direct | 1 | 5.0 |
| 1,000 | idle | direct | 1 | 7.0 |
` + endMarker
	if got != want {
		t.Errorf("the page is\n%s\nwant\n%s", got, want)
	}
}

func TestAFourthRunReplacesTheFirst(t *testing.T) {
	p := newTestPage(t)
	var page string
	for _, figure := range []string{"99.0", "1.0", "3.0", "2.0"} {
		page = p.publish(p.newRun("1.0", "100 idle weir "+figure))
	}
	assertRows(t, page, "| 100 | idle | weir | 3 | 2.0 (1.0 to 3.0) |")
	if saved := readText(t, runsFile(p.file)); strings.Contains(saved+page, "day 1") {
		t.Errorf("the first run is still named in\n%s\n%s", saved, page)
	}
}

func TestARunThatIsPublishedRowByRowCountsOnce(t *testing.T) {
	p := newTestPage(t)
	run := p.newRun("1.0", "100 idle direct 1.0", "100 idle weir 2.0")
	begun := run
	begun.Rows = run.Rows[:1]
	p.publish(begun)
	assertRows(t, p.publish(run), "| 100 | idle | direct | 1 | 1.0 |", "| 100 | idle | weir | 1 | 2.0 |")
}

func TestRunsOfAnotherBinaryOrSetupDoNotMix(t *testing.T) {
	for name, change := range map[string]func(*tableRun){
		"binary":   func(r *tableRun) { r.Binary = "rebuilt" },
		"hardware": func(r *tableRun) { r.Hardware = "4 cores" },
		"setup":    func(r *tableRun) { r.Setup = "another cluster" },
	} {
		t.Run(name, func(t *testing.T) {
			p := newTestPage(t)
			p.publish(p.newRun("1.0", "100 idle weir 1.0", "100 busy weir 2.0"))
			run := p.newRun("1.0", "100 idle weir 3.0")
			change(&run)
			assertRows(t, p.publish(run), "| 100 | idle | weir | 1 | 3.0 |", "| 100 | busy | weir | 1† | 2.0 |")
		})
	}
}

func TestRowsOfAnOlderVersionNameIt(t *testing.T) {
	p := newTestPage(t)
	p.publish(p.newRun("1.0", "100 idle weir 1.0", "100 busy weir 2.0"))
	page := p.publish(p.newRun("2.0", "100 idle weir 3.0"))
	const want = "`make x` on day 2; 2 cores, load 2; weir 2.0; a cluster.\nThe rows with † were measured on day 1; 2 cores, load 1; weir 1.0; a cluster.\n"
	if !strings.Contains(page, want) {
		t.Errorf("the page is\n%s\nwant the heading\n%s", page, want)
	}
	if page = p.publish(p.newRun("2.0", "100 busy weir 4.0")); strings.Contains(page, "weir 1.0") {
		t.Errorf("the page names a version of which it has no row:\n%s", page)
	}
}

func TestRunsWithOtherColumnsAreDropped(t *testing.T) {
	p := newTestPage(t)
	p.publish(p.newRun("1.0", "100 idle weir 1.0", "100 busy weir 2.0"))
	run := p.newRun("1.0", "100 idle weir 3.0 400")
	run.Columns = []string{"CPU s", "MiB"}
	assertRows(t, p.publish(run), "| 100 | idle | weir | 1 | 3.0 | 400 |")
}

func TestAFailedCheckStaysInItsRow(t *testing.T) {
	p := newTestPage(t)
	failed := p.newRun("1.0", "100 idle weir 1.0")
	failed.Rows[0].Failed = []string{"pods did not start"}
	assertRows(t, p.publish(failed), "| 100 | idle | weir (pods did not start) | 1 | 1.0 |")
	assertRows(t, p.publish(p.newRun("1.0", "100 idle weir 1.0")), "| 100 | idle | weir (pods did not start in 1 of the runs) | 2 | 1.0 |")
}

func TestDamagedRunsAreNotOverwritten(t *testing.T) {
	p := newTestPage(t)
	if err := os.WriteFile(runsFile(p.file), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := testLayout.publishRun(p.file, p.newRun("1.0", "100 idle weir 1.0")); err == nil || readText(t, runsFile(p.file)) != "{" {
		t.Errorf("the error is %v, and the file has %q", err, readText(t, runsFile(p.file)))
	}
}

func TestMedianCell(t *testing.T) {
	for figures, want := range map[string]string{
		"3.7":             "3.7",
		"3.7 3.7 3.7":     "3.7",
		"1,222 980 1,010": "1,010 (980 to 1,222)",
		"-0.2 0.4 0.1":    "0.1 (-0.2 to 0.4)",
		"2.0 1.0":         "1.5 (1.0 to 2.0)",
		"98.0 1104":       "601 (98.0 to 1104)",
		"– – –":           "–",
		"– 2.0 2.0":       "2.0",
	} {
		if got := medianCell(strings.Fields(figures)); got != want {
			t.Errorf("%s gives %q, want %q", figures, got, want)
		}
	}
}

func TestEachRowHasTheColumnsOfItsTable(t *testing.T) {
	m := &kubemark.Measurement{}
	for layout, row := range map[*tableLayout]runRow{
		&clusterLayout: clusterRow{size: 1_000, phase: rolloutPhase, side: "weir", measured: m}.cells(),
		&jobsLayout:    jobsRow("runners", m, newSamples()),
		&agentsLayout:  agentsRow{load: changesLoad, side: "weir", agents: 1_000, measured: m, idle: time.Second}.cells(),
	} {
		if len(row.Names) != len(layout.names) || len(row.Figures) != len(layout.figures) {
			t.Errorf("%q has the row %s", layout.command, row)
		}
	}
}

func TestTheMeanOfTwoRunsIsWrittenLikeItsRange(t *testing.T) {
	for want, figures := range map[string][]string{"1555 (1370 to 1739)": {"1370", "1739"}, "9,007 (8,907 to 9,107)": {"9,107", "8,907"}} {
		if got := medianCell(figures); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
