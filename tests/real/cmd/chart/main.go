// Command chart draws the README's chart from the table of `make bench-offload` in docs/performance.md:
//
//	go -C tests/real/cmd/chart run .
package main

import (
	"fmt"
	"log"
	"os"
)

const (
	pagePath  = "../../../../docs/performance.md"
	chartPath = "../../../../docs/images/apiserver-load.svg"
)

// chartedRows selects each row by a part of its title. The last is a workload that weir does not help.
var chartedRows = []string{"restart of all", "steady", "pod starts", "resourceVersion=0", "passed through"}

func main() {
	chart, err := currentChart()
	if err != nil {
		log.Fatal(err)
	}
	if err := os.WriteFile(chartPath, []byte(chart), 0o644); err != nil {
		log.Fatal(err)
	}
}

func currentChart() (string, error) {
	page, err := os.ReadFile(pagePath)
	if err != nil {
		return "", err
	}
	rows, err := parseRows(string(page), chartedRows)
	if err != nil {
		return "", fmt.Errorf("docs/performance.md: %w", err)
	}
	return draw(rows), nil
}
