// Tests of reading the tables, and of the committed files that follow from them.

package main

import (
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func committed(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../../..", path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func mustDraw(t *testing.T, page string) string {
	t.Helper()
	picture, err := drawChart(page)
	if err != nil {
		t.Fatal(err)
	}
	return picture
}

var svgNumber = regexp.MustCompile(`-?\d+(\.\d+)?(e[-+]\d+)?`)

// isSamePicture lets numbers differ in their last digit, since some processors fuse a multiplication with an addition.
// A tenth of a second in a table moves a bar over ten times as far.
func isSamePicture(a, b string) bool {
	isClose := func(a, b string) bool {
		x, _ := strconv.ParseFloat(a, 64)
		y, _ := strconv.ParseFloat(b, 64)
		return a == b || math.Abs(x-y) < 0.015
	}
	return slices.Equal(svgNumber.Split(a, -1), svgNumber.Split(b, -1)) &&
		slices.EqualFunc(svgNumber.FindAllString(a, -1), svgNumber.FindAllString(b, -1), isClose)
}

func TestThePictureIsThatOfTheTables(t *testing.T) {
	if !isSamePicture(committed(t, pictureFile), mustDraw(t, committed(t, tablesPage))) {
		t.Errorf("%s is out of date; run `%s`", pictureFile, savingsCommand)
	}
}

func TestTheSavingsAreThoseOfTheTables(t *testing.T) {
	want, err := savingsTable(committed(t, tablesPage))
	if err != nil {
		t.Fatal(err)
	}
	if _, got, _, err := cutSection(committed(t, savingsPage), savingsCommand); got != want {
		t.Errorf("%s is out of date (%v); run `%s` for\n%s", savingsPage, err, savingsCommand, want)
	}
}

func TestTheSavingsCompareNoRowsOfDifferentBuilds(t *testing.T) {
	older := regexp.MustCompile(`(\| 100 \| idle \| managed[^|]*\| \d+)`).ReplaceAllString(committed(t, tablesPage), "$1†††††")
	if got, err := savingsTable(older); err != nil || !regexp.MustCompile(`idle \|.*%.*\| not measured \| not measured \|`).MatchString(got) {
		t.Errorf("the error is %v, and the table\n%s", err, got)
	}
}

// The README's lines are prose, so a person rewrites them after a new run. This tells which figures are left to change.
func TestTheReadmeQuotesTheTables(t *testing.T) {
	page := committed(t, tablesPage)
	_, gains, _ := strings.Cut(committed(t, "README.md"), "## Who gains\n")
	gains, _, _ = strings.Cut(gains, "\n## ")
	lines := strings.Split(strings.Join(strings.Fields(gains), " "), "* **")
	figures := regexp.MustCompile(`\d+ % (less|more)|\d[\d,.]* (s|ms|MiB)\b`)
	for opening, sides := range map[string]map[load][]string{
		"[Node agents]":       {agentRollout: {"weir", "managed"}, agentChanges: {"weir"}},
		"[Job runners]":       {jobs: {"runners"}},
		"[Large clusters]":    {largeRollout: {"weir", "managed"}},
		"Small clusters lose": {idle: {"weir"}, outage: {"weir"}},
	} {
		n := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(line, opening) })
		if n < 0 || !figures.MatchString(lines[n]) {
			t.Fatalf("the README has no line on %s with figures", opening)
		}
		known := quotableFigures(t, page, sides)
		for _, figure := range figures.FindAllString(lines[n], -1) {
			if number, _, _ := strings.Cut(figure, " "); !slices.Contains(known, figure) && (strings.Contains(figure, "%") || !slices.Contains(known, number)) {
				t.Errorf("the README's line on %s has %q, but its rows have %q", opening, figure, known)
			}
		}
	}
}

// quotableFigures returns the changes of the CPU time, and the medians of the rows.
func quotableFigures(t *testing.T, page string, sides map[load][]string) (figures []string) {
	t.Helper()
	for l, names := range sides {
		for _, side := range append(names, "direct") {
			c, err := compare(page, l, side)
			if err != nil {
				t.Fatal(err)
			}
			figures = append(figures, c.controlPlaneChange(), c.totalChange())
			_, section, _, _ := cutSection(page, l.table)
			_, row, _ := strings.Cut(section, "| "+l.cells+" | "+side+" ")
			row, _, _ = strings.Cut(row, "\n")
			for _, cell := range regexp.MustCompile(`\| ([\d,.]+)`).FindAllStringSubmatch(row, -1) {
				figures = append(figures, cell[1])
			}
		}
	}
	return figures
}

// examplePage has only the rows of the chart.
const examplePage = `<!-- make bench-cluster -->
| nodes | load | side | runs | apiserver: CPU s | weir's own CPU s | forwarders' CPU s |
|---|---|---|---|---|---|---|
| 100 | idle | direct | 3 | 2.0 (1.5 to 2.5) | – | – |
| 100 | idle | weir | 3 | 2.2 (2.0 to 3.0) | 1.0 | 2.8 (2.5 to 3.0) |
| 1,000 | rollout | direct | 3 | 40.0 (35.0 to 50.0) | – | – |
| 1,000 | rollout | weir | 3 | 20.0 (18.0 to 24.0) | 16.0 (15.0 to 20.0) | 10.0 (9.0 to 12.0) |
<!-- end -->
<!-- CLUSTER_PHASES=jobs make bench-cluster -->
| load | side | runs | apiserver: CPU s | etcd: CPU s | weir's own CPU s |
|---|---|---|---|---|---|
| jobs | direct | 3 | 45.0 (40.0 to 58.0) | 15.0 (14.0 to 18.0) | – |
| jobs | runners | 3 | 25.0 (24.0 to 27.0) | 5.0 | 3.0 |
<!-- end -->
<!-- CLUSTER_PHASES=agents make bench-cluster -->
| agents | load | side | runs | apiserver: CPU s | weir's own CPU s | forwarders' CPU s |
|---|---|---|---|---|---|---|
| 200 | rollout of real agents | direct | 3 | 1.0 | – | – |
| 200 | rollout | direct | 3 | 40.0 (38.0 to 44.0) | – | – |
| 200 | rollout | weir | 3 | 4.0 (3.0 to 6.0) | 6.0 | 10.0 |
<!-- end -->
`

func TestThePictureHasGainsLossesAndRanges(t *testing.T) {
	picture := mustDraw(t, examplePage)
	for _, want := range []string{
		"control plane 90 % less, total 50 % less", "control plane 50 % less, total 45 % less",
		"control plane 50 % less, total 15 % more", "control plane 10 % more, total 200 % more", "Medians of 3 runs.",
	} {
		if !strings.Contains(picture, want) {
			t.Errorf("the picture lacks %q", want)
		}
	}
	c, err := compare(examplePage, largeRollout, "weir")
	if want := (seconds{46, 42, 56}); err != nil || c.proxied.total() != want {
		t.Errorf("the total is %v (%v), want %v", c.proxied.total(), err, want)
	}
}

func TestNoSavingExceedsTheWhole(t *testing.T) {
	if got := change(9.7, -0.2); got != "100 % less" {
		t.Errorf("the change is %q", got)
	}
}

func TestATenthOfASecondChangesThePicture(t *testing.T) {
	picture := mustDraw(t, examplePage)
	for before, after := range map[string]string{"16.0 (": "16.1 (", "(35.0 to": "(35.1 to", "| weir | 3 | 4.0": "| weir (late) | 3 | 4.0"} {
		if isSamePicture(picture, mustDraw(t, strings.Replace(examplePage, before, after, 1))) {
			t.Errorf("%q gives the same picture as %q", after, before)
		}
	}
	if !isSamePicture(`<path d="M123.45,0L1e-15,7"/>`, `<path d="M123.46,-0L0,7"/>`) {
		t.Error("a rounding error counts as another picture")
	}
}

func TestATableThatCannotBeReadIsAnError(t *testing.T) {
	for _, c := range []struct{ before, after, want string }{
		{"| jobs | runners", "| jobs | other", "no row for the side runners"},
		{"forwarders' CPU s", "forwarders", `column "forwarders' CPU s"`},
		{"2.2 (2.0 to 3.0)", "2.2 (2.0)", "neither a figure"},
		{"| idle | weir | 3 |", "| idle | weir |", "6 cells for 7 columns"},
		{"| idle | weir | 3 |", "| idle | weir | 3† |", "different builds"},
		{"| idle | weir | 3 |", "| idle | weir | many |", "not a number of runs"},
		{"2.0 (1.5 to 2.5)", "0.0", "no CPU time"},
		{"<!-- end -->", "", "no section"},
	} {
		if _, err := drawChart(strings.Replace(examplePage, c.before, c.after, 1)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: the error is %v, want %q", c.after, err, c.want)
		}
	}
}
