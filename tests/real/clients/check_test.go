// Tests of the event checks.

package clients

import (
	"slices"
	"testing"
)

// TestCheckersNotice runs each check on a correct event log and on variants with one defect.
func TestCheckersNotice(t *testing.T) {
	log := []change{
		{"a", 11, false, true}, {"b", 12, false, false}, {"a", 13, true, true}, {"c", 14, false, true},
		{"c", 15, true, false}, // left the selector
		{"a", 0, true, false},  // deleted at 16
		{"b", 17, false, true},
	}
	right := []shown{
		{What: applied, Key: "a", RV: 11}, {What: applied, Key: "a", RV: 13}, {What: applied, Key: "c", RV: 14},
		{What: deleted, Key: "c", RV: 15}, {What: deleted, Key: "a", RV: 16}, {What: applied, Key: "b", RV: 17},
	}
	with := func(change func([]shown) []shown) []shown { return change(slices.Clone(right)) }
	for name, tale := range map[string][]shown{
		"lost":         with(func(s []shown) []shown { return slices.Delete(s, 1, 2) }),
		"lost, last":   right[:len(right)-1],
		"repeated":     with(func(s []shown) []shown { return slices.Insert(s, 2, s[1]) }),
		"made up":      with(func(s []shown) []shown { return append(s, shown{What: applied, Key: "b", RV: 18}) }),
		"out of order": with(func(s []shown) []shown { s[1], s[2] = s[2], s[1]; return s }),
		"kept":         with(func(s []shown) []shown { s[3].What = applied; return s }),
		"old deletion": with(func(s []shown) []shown { s[4].RV = 13; return s }),
	} {
		if len(checkChanges(log, tale)) == 0 {
			t.Errorf("%s: not noticed", name)
		}
	}
	if faults := slices.Concat(checkChanges(log, right), checkOrder(right, true), checkWithoutList(right, 0)); len(faults) > 0 {
		t.Errorf("what is right: %v", faults)
	}
	back := append(slices.Clone(right), shown{What: applied, Key: "a", RV: 13})
	if len(checkOrder(back, false)) == 0 {
		t.Error("an object that goes back is not noticed")
	}
	again := append(slices.Clone(right), right[len(right)-1])
	if len(checkOrder(again, true)) == 0 || len(checkOrder(again, false)) > 0 {
		t.Error("what is shown again is noticed of the wrong clients")
	}
}

// TestExpiryIsNoticed tests checkExpired and checkWithoutList.
func TestExpiryIsNoticed(t *testing.T) {
	refused, listed := shown{What: expired}, shown{What: synced}
	if faults := checkExpired([]shown{refused, listed}, true); len(faults) > 0 {
		t.Error(faults)
	}
	for _, wrong := range [][]shown{nil, {listed}, {refused}, {refused, listed, listed}} {
		if len(checkExpired(wrong, true)) == 0 {
			t.Errorf("%v is not noticed", wrong)
		}
	}
	if len(checkWithoutList([]shown{refused}, 0)) == 0 || len(checkWithoutList([]shown{{What: listing}}, 0)) == 0 {
		t.Error("a watch that had to begin anew is not noticed")
	}
}
