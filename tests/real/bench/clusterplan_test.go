// Tests of the cluster subcommand's selection.

package main

import "testing"

func TestTheJobsAloneReplaceOnlyTheirOwnTable(t *testing.T) {
	t.Setenv("WEIR_RELEASE", "newest")
	for _, c := range []struct {
		phases, sides          string
		jobSides, otherSides   int
		document, jobsDocument string
	}{
		{"", "", 3, 3, "file", "file"},
		{"jobs", "", 3, 0, "", "file"},
		{"jobs", "runners", 1, 0, "", ""},
		{"idle", "", 0, 3, "", ""},
	} {
		t.Setenv("CLUSTER_PHASES", c.phases)
		t.Setenv("CLUSTER_SIDES", c.sides)
		p, err := readClusterPlan(settings{document: "file"})
		if err != nil {
			t.Fatal(err)
		}
		var otherSides int
		for _, side := range p.sides {
			otherSides += min(1, len(p.phasesOf(realNodes, side)))
		}
		if jobSides := len(p.sidesWithJobs()); jobSides != c.jobSides || otherSides != c.otherSides || p.document != c.document || p.jobsDocument != c.jobsDocument {
			t.Errorf("%+v: %d sides have jobs and %d other phases, in %+v", c, jobSides, otherSides, p)
		}
	}
}

func TestTheAgentsAloneNeedNoHollowNodesAndReplaceOnlyTheirOwnTable(t *testing.T) {
	t.Setenv("WEIR_RELEASE", "newest")
	for phases, want := range map[string][4]bool{"": {true, true, true, true}, "agents": {true, false, true, false}, "idle": {false, true, false, false}} {
		t.Setenv("CLUSTER_PHASES", phases)
		p, err := readClusterPlan(settings{document: "file"})
		if got := [4]bool{p.hasAgents(), p.hasHollowNodes(), p.agentsDocument != "", p.document != ""}; err != nil || got != want {
			t.Errorf("%q: got %v and %v, want %v", phases, got, err, want)
		}
	}
}
