// Tests of the CPU comparison's rows.

package main

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestRowShowsApiserverToWeirRatio(t *testing.T) {
	const text = `{"rows":[{"endpoint":"A weir","servers":[{"cpu_seconds":0.012}],"count":2,"bytes":14000}],"comparisons":[{"void":false,"ratios":[{"figure":"p50 ms","a":1,"b":1,"median":1,"lowest":1,"highest":1},
		{"figure":"CPU ms each","a":5,"b":50,"median":0.1,"lowest":0.05,"highest":0.125}]}]}`
	var r report
	if err := json.Unmarshal([]byte(text), &r); err != nil {
		t.Fatal(err)
	}
	expect := func(goal float64, want string) {
		t.Helper()
		var row strings.Builder
		err := comparison{title: "LIST", goal: goal}.addRow(table{&row}, r)
		if want = "| LIST | 7.0 | 50 | 5 (6) | 10.0x (8.0 - 20.0) | " + want; err != nil || !strings.HasPrefix(row.String(), want) {
			t.Errorf("got %q, %v; want %q", &row, err, want)
		}
	}
	expect(8, "8x | holds |\n")
	expect(12, "12x | missed |\n")
	r.Comparisons[0].Void = true
	expect(1, "1x | void")
	if (comparison{}).addRow(table{}, report{}) == nil {
		t.Error("a report without comparisons was accepted")
	}
}
