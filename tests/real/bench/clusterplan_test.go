// Tests of the cluster subcommand's selection.

package main

import (
	"fmt"
	"slices"
	"testing"
)

func planWith(t *testing.T, variables map[string]string) clusterPlan {
	t.Helper()
	for _, name := range []string{"NODES", "SIZES", "SIDES", "PHASES", "WEIRS", "HEADLINES", "UPDATE"} {
		t.Setenv("CLUSTER_"+name, variables[name])
	}
	p, err := readClusterPlan(settings{document: "file"})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// plannedRows lists the phases of the hollow nodes.
func plannedRows(p clusterPlan) (rows []string) {
	for _, size := range p.sizes {
		for _, side := range p.sides {
			for _, phase := range p.phasesOf(size, side) {
				rows = append(rows, fmt.Sprint(size, " ", phase, " ", side.name))
			}
		}
	}
	for _, side := range p.sidesWithJobs() {
		rows = append(rows, "jobs "+side.name)
	}
	return rows
}

func TestASelectionIsPublishedOnlyIfItIsAWholeTableOrAnUpdate(t *testing.T) {
	for _, c := range []struct {
		variables   map[string]string
		isPublished bool
	}{
		{nil, true},
		{map[string]string{"HEADLINES": "1"}, true},
		{map[string]string{"PHASES": "jobs"}, true},
		{map[string]string{"PHASES": "agents"}, true},
		{map[string]string{"PHASES": "jobs", "SIDES": "runners"}, false},
		{map[string]string{"PHASES": "idle"}, false},
		{map[string]string{"SIZES": "1000"}, false},
		{map[string]string{"SIZES": "1000", "UPDATE": "1"}, true},
		{map[string]string{"NODES": "4", "UPDATE": "1"}, false},
		{map[string]string{"PHASES": "agents", "WEIRS": "3"}, false},
	} {
		if p := planWith(t, c.variables); (p.document != "") != c.isPublished {
			t.Errorf("%v: the document is %q", c.variables, p.document)
		}
	}
}

func TestTheJobsAloneHaveNoOtherPhase(t *testing.T) {
	for sides, want := range map[string][]string{"": {"jobs direct", "jobs weir", "jobs runners"}, "runners": {"jobs runners"}} {
		if got := plannedRows(planWith(t, map[string]string{"PHASES": "jobs", "SIDES": sides})); !slices.Equal(got, want) {
			t.Errorf("the sides %q have %q, want %q", sides, got, want)
		}
	}
	got := plannedRows(planWith(t, map[string]string{"PHASES": "idle", "SIZES": "100"}))
	if want := []string{"100 idle direct", "100 idle weir", "100 idle managed"}; !slices.Equal(got, want) {
		t.Errorf("the phase idle has %q, want %q", got, want)
	}
}

func TestTheAgentsAloneNeedNoHollowNodes(t *testing.T) {
	for phases, want := range map[string][2]bool{"": {true, true}, "agents": {true, false}, "idle": {false, true}} {
		p := planWith(t, map[string]string{"PHASES": phases})
		if got := [2]bool{p.hasAgents(), p.hasHollowNodes()}; got != want {
			t.Errorf("%q: got %v, want %v", phases, got, want)
		}
	}
}

func TestTheHeadlinesAreTheRowsOfTheReadme(t *testing.T) {
	p := planWith(t, map[string]string{"HEADLINES": "1"})
	want := []string{
		"100 idle direct", "100 outage direct", "100 idle weir", "100 outage weir",
		"1000 rollout direct", "1000 rollout weir", "1000 rollout managed", "jobs direct", "jobs runners",
	}
	if got := plannedRows(p); !slices.Equal(got, want) || !p.hasAgents() {
		t.Errorf("got %q and agents %t, want %q and agents", got, p.hasAgents(), want)
	}
}
