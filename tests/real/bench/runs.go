// Tables that accumulate runs, and publish the median and the range of each figure.
//
// The runs are kept in a JSON file beside the page. A row's figures are those of its latest runs, if these measured the same
// binary in the same setup. So a run of another build never mixes with earlier ones, and leaves the rows that it skips as they were.

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
)

// keptRuns is the number of runs of which a row has the median.
const keptRuns = 3

// tableLayout describes a table. The first columns name a row, and the others have figures.
type tableLayout struct {
	// command marks the table's section of the page.
	command string
	names   []string
	figures []string
	// loads are the values of the column "load", in the table's order.
	loads []string
}

// runRow is a row of one run.
type runRow struct {
	// Names and Figures have a cell for each of those columns. A figure is a number, or a dash.
	Names   []string `json:"names"`
	Figures []string `json:"figures"`
	// Failed names the checks that failed.
	Failed []string `json:"failed,omitempty"`
}

// String returns the row's line of Markdown.
func (r runRow) String() string {
	names := slices.Clone(r.Names)
	names[len(names)-1] = withRemark(names[len(names)-1], strings.Join(r.Failed, ", "))
	return markdownRow(slices.Concat(names, r.Figures))
}

// tableRun is the part of a table that one run has measured.
type tableRun struct {
	conditions
	// Setup names the apiserver and the size of the cluster.
	Setup string `json:"setup"`
	// Columns are the titles of the figures.
	Columns []string `json:"columns"`
	Rows    []runRow `json:"rows"`
}

func (l tableLayout) newRun(c conditions, setup string) tableRun {
	return tableRun{conditions: c, Setup: setup, Columns: l.figures}
}

// repeats reports whether the figures of both runs are samples of the same thing.
func (r tableRun) repeats(other tableRun) bool {
	return r.Binary == other.Binary && r.Hardware == other.Hardware && r.Setup == other.Setup
}

// savedRuns has each table's runs, the oldest first, by the table's command.
type savedRuns map[string][]tableRun

func runsFile(document string) string { return strings.TrimSuffix(document, ".md") + ".runs.json" }

func readRuns(document string) (savedRuns, error) {
	saved := savedRuns{}
	text, err := os.ReadFile(runsFile(document))
	if errors.Is(err, fs.ErrNotExist) {
		return saved, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &saved)
	}
	if err != nil {
		return nil, fmt.Errorf("read the earlier runs in %s: %w", runsFile(document), err)
	}
	return saved, nil
}

// publishRun adds the run to the table's earlier runs, and rewrites the table in the document. It does nothing if document is "".
// A run that has got further rows can be published again.
func (l tableLayout) publishRun(document string, run tableRun) error {
	if document == "" {
		return nil
	}
	saved, err := readRuns(document)
	if err != nil {
		return err
	}
	earlier := slices.DeleteFunc(saved[l.command], func(other tableRun) bool {
		return other.conditions == run.conditions || !slices.Equal(other.Columns, run.Columns)
	})
	saved[l.command] = withoutReplacedRows(append(earlier, run))
	text, err := json.MarshalIndent(saved, "", "  ")
	if err != nil {
		return err
	}
	// The runs come first, so that a fault of the page loses no measurement.
	if err := os.WriteFile(runsFile(document), append(withOneLineLists(text), '\n'), 0o644); err != nil {
		return err
	}
	return publish(document, l.command, l.render(saved[l.command]...))
}

// withoutReplacedRows keeps the latest keptRuns samples of each row, but none that the latest does not repeat.
func withoutReplacedRows(runs []tableRun) (kept []tableRun) {
	later := map[string][]tableRun{}
	for _, run := range slices.Backward(runs) {
		var rows []runRow
		for _, row := range run.Rows {
			key := markdownRow(row.Names)
			if others := later[key]; len(others) == 0 || len(others) < keptRuns && others[0].repeats(run) {
				later[key] = append(others, run)
				rows = append(rows, row)
			}
		}
		if run.Rows = rows; len(rows) > 0 {
			kept = append(kept, run)
		}
	}
	slices.Reverse(kept)
	return kept
}

// listOfStrings matches an indented JSON array of strings.
var listOfStrings = regexp.MustCompile(`\[(\n *"[^\n]*)+\n *\]`)

// withOneLineLists makes the cells of a row readable as a row.
func withOneLineLists(indented []byte) []byte {
	lineBreak := regexp.MustCompile(`\n *`)
	return listOfStrings.ReplaceAllFunc(indented, func(list []byte) []byte { return lineBreak.ReplaceAll(list, []byte(" ")) })
}
