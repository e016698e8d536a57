// Tests of the event checks.

package unmodified

import (
	"slices"
	"testing"
)

// TestCheckersDetectViolations runs each check on a correct event log and on variants with one defect.
func TestCheckersDetectViolations(t *testing.T) {
	log := []change{
		{"a", 11, false, true}, {"b", 12, false, false}, {"a", 13, true, true}, {"c", 14, false, true},
		{"c", 15, true, false}, // left the selector
		{"a", 0, true, false},  // deleted at 16
		{"b", 17, false, true},
	}
	valid := []clientEvent{
		{Type: applied, Key: "a", RV: 11}, {Type: applied, Key: "a", RV: 13}, {Type: applied, Key: "c", RV: 14},
		{Type: deleted, Key: "c", RV: 15}, {Type: deleted, Key: "a", RV: 16}, {Type: applied, Key: "b", RV: 17},
	}
	with := func(change func([]clientEvent) []clientEvent) []clientEvent { return change(slices.Clone(valid)) }
	for name, events := range map[string][]clientEvent{
		"lost":         with(func(s []clientEvent) []clientEvent { return slices.Delete(s, 1, 2) }),
		"lost, last":   valid[:len(valid)-1],
		"repeated":     with(func(s []clientEvent) []clientEvent { return slices.Insert(s, 2, s[1]) }),
		"made up":      with(func(s []clientEvent) []clientEvent { return append(s, clientEvent{Type: applied, Key: "b", RV: 18}) }),
		"out of order": with(func(s []clientEvent) []clientEvent { s[1], s[2] = s[2], s[1]; return s }),
		"kept":         with(func(s []clientEvent) []clientEvent { s[3].Type = applied; return s }),
		"old deletion": with(func(s []clientEvent) []clientEvent { s[4].RV = 13; return s }),
	} {
		if len(checkChanges(log, events)) == 0 {
			t.Errorf("%s: not detected", name)
		}
	}
	if violations := slices.Concat(checkChanges(log, valid), checkOrder(valid, true), checkNoRelist(valid, 0)); len(violations) > 0 {
		t.Errorf("valid input: %v", violations)
	}
	back := append(slices.Clone(valid), clientEvent{Type: applied, Key: "a", RV: 13})
	if len(checkOrder(back, false)) == 0 {
		t.Error("a decreasing revision is not detected")
	}
	again := append(slices.Clone(valid), valid[len(valid)-1])
	if len(checkOrder(again, true)) == 0 || len(checkOrder(again, false)) > 0 {
		t.Error("a repeated event is reported for the wrong clients")
	}
}

// TestExpiryIsDetected tests checkExpired and checkNoRelist.
func TestExpiryIsDetected(t *testing.T) {
	expirations, listed := clientEvent{Type: expired}, clientEvent{Type: synced}
	if violations := checkExpired([]clientEvent{expirations, listed}, true); len(violations) > 0 {
		t.Error(violations)
	}
	for _, wrong := range [][]clientEvent{nil, {listed}, {expirations}, {expirations, listed, listed}} {
		if len(checkExpired(wrong, true)) == 0 {
			t.Errorf("%v is not detected", wrong)
		}
	}
	if len(checkNoRelist([]clientEvent{expirations}, 0)) == 0 || len(checkNoRelist([]clientEvent{{Type: listing}}, 0)) == 0 {
		t.Error("a restarted watch is not detected")
	}
}
