package main

import (
	"os"
	"testing"
)

func TestTheCommittedChartShowsTheTable(t *testing.T) {
	want, err := currentChart()
	if err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(chartPath)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Error("docs/images/apiserver-load.svg is outdated; run `go -C tests/real/cmd/chart run .`")
	}
}

const page = header + `
|---|---|---|---|---|
| busy lists | 4.00 | 2.00 | 500 | 1,000 |
| quiet lists | - | - | 5 | 6 |
| void |

| another table | 1 | 2 | 3 | 4 |
`

func TestBarsAreInProportion(t *testing.T) {
	rows, err := parseRows(page, []string{"busy"})
	if err != nil {
		t.Fatal(err)
	}
	lengths := func(p pair) [2]int { return [2]int{p.length(p.direct), p.length(p.withWeir)} }
	if got := lengths(rows[0].cpu); got != [2]int{barLength, barLength / 2} {
		t.Errorf("CPU time: %v", got)
	}
	if got := lengths(rows[0].requests); got != [2]int{barLength / 2, barLength} {
		t.Errorf("requests: %v", got)
	}
}

func TestARowMustBeUniqueAndHaveFigures(t *testing.T) {
	for _, fragment := range []string{"lists", "quiet", "void", "another"} {
		if rows, err := parseRows(page, []string{fragment}); err == nil {
			t.Errorf("%q gave %v", fragment, rows)
		}
	}
}
