// Tests of the table rows.

package main

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestALineSaysHowManyTimesLessItIs(t *testing.T) {
	const text = `{"rows":[{"endpoint":"A weir","servers":[{"cpu_seconds":0.012}],"count":2,"bytes":14000}],"comparisons":[{"void":false,"ratios":[{"figure":"p50 ms","a":1,"b":1,"median":1,"lowest":1,"highest":1},
		{"figure":"CPU ms each","a":5,"b":50,"median":0.1,"lowest":0.05,"highest":0.125}]}]}`
	var said report
	if err := json.Unmarshal([]byte(text), &said); err != nil {
		t.Fatal(err)
	}
	for goal, verdict := range map[float64]string{8: "holds", 12: "missed"} {
		line, err := row{title: "LIST", goal: goal}.line(said)
		if err != nil || !strings.Contains(line, "| 7.0 | 50 | 5 (6) | 10.0x (8.0 - 20.0) |") || !strings.Contains(line, verdict) {
			t.Errorf("%g: %s %v", goal, line, err)
		}
	}
	said.Comparisons[0].Void = true
	if line, _ := (row{goal: 1}).line(said); !strings.Contains(line, "void") {
		t.Error(line)
	}
	if _, err := (row{}).line(report{}); err == nil {
		t.Error("nothing was compared, and that is no error")
	}
}
