// Command chart draws the README's bar chart, and writes the table of savings in will-weir-help.md. Both come from the tables
// of docs/performance.md. `make bench-chart` runs it.
//
// It is a module of its own, because a change of tests/real/go.sum rebuilds Kubernetes.
package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// The paths are relative to the checkout.
const (
	tablesPage  = "docs/performance.md"
	savingsPage = "docs/guides/will-weir-help.md"
	pictureFile = "docs/images/cpu-time.svg"

	// savingsCommand marks the table's section of savingsPage.
	savingsCommand = "make bench-chart"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: chart CHECKOUT")
		os.Exit(2)
	}
	if err := run(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "chart:", err)
		os.Exit(1)
	}
}

func run(checkout string) error {
	tables, errTables := os.ReadFile(filepath.Join(checkout, tablesPage))
	guide, errGuide := os.ReadFile(filepath.Join(checkout, savingsPage))
	if err := errors.Join(errTables, errGuide); err != nil {
		return err
	}
	picture, errPicture := drawChart(string(tables))
	savings, errSavings := savingsTable(string(tables))
	before, _, after, errSection := cutSection(string(guide), savingsCommand)
	if err := errors.Join(errPicture, errSavings, errSection); err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(filepath.Join(checkout, pictureFile), []byte(picture), 0o644),
		os.WriteFile(filepath.Join(checkout, savingsPage), []byte(before+savings+after), 0o644),
	)
}
