// The sizes, sides and phases of the cluster subcommand. run.sh documents the variables that select them.

package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"weir.dev/tests/real/internal/kubemark"
)

const (
	realNodes = 100
	// clusterSizes ends where a larger rollout would fill two cores.
	clusterSizes = "100,1000"
	// middleSize is the largest size with more than a rollout.
	middleSize = 1_000
)

const (
	restartPhase = "restart"
	idlePhase    = "idle"
	rolloutPhase = "rollout"
	slicesPhase  = "slices"
	outagePhase  = "outage"
	// jobsPhase has turns of its own, on the hollow nodes.
	jobsPhase = "jobs"
	// agentsPhase has a cluster of its own, without hollow nodes.
	agentsPhase = "agents"
)

// clusterPhases are in the order in which they run.
var clusterPhases = []string{restartPhase, idlePhase, rolloutPhase, slicesPhase, outagePhase}

type clusterSide struct {
	name  string
	setup kubemark.Setup
}

var clusterSides = []clusterSide{{"direct", kubemark.Direct}, {"weir", kubemark.Kubeadm}, {"managed", kubemark.Managed}, {"runners", kubemark.Runners}}

// isHeadline reports whether the project's README quotes a row of the hollow nodes.
func isHeadline(size int, phase, side string) bool {
	switch phase {
	case idlePhase, outagePhase:
		return size == realNodes && side != "managed"
	case rolloutPhase:
		return size == middleSize
	case jobsPhase:
		return side != "weir"
	}
	return false
}

type clusterPlan struct {
	nodes  int
	sizes  []int // ascending, since Services are only added
	sides  []clusterSide
	phases []string // nil for the usual ones of each size
	// document is the file to publish into, or "".
	document string
	// onlyHeadlines limits the run to the rows that the project's README quotes.
	onlyHeadlines bool
	// scrapes is the directory for the apiserver's metrics, or "".
	scrapes string
}

func readClusterPlan(s settings) (clusterPlan, error) {
	var errs []error
	number := func(variable, text string, least int) int {
		value, err := strconv.Atoi(text)
		if err != nil || value < least {
			errs = append(errs, fmt.Errorf("%s: %q is not an integer of at least %d", variable, text, least))
		}
		return value
	}
	selection := func(variable string, known []string) []string {
		names := strings.FieldsFunc(os.Getenv(variable), func(r rune) bool { return r == ',' })
		if n := slices.IndexFunc(names, func(name string) bool { return !slices.Contains(known, name) }); n >= 0 {
			errs = append(errs, fmt.Errorf("%s: %q is not one of %v", variable, names[n], known))
		}
		return names
	}
	p := clusterPlan{
		nodes:         number("CLUSTER_NODES", cmp.Or(os.Getenv("CLUSTER_NODES"), strconv.Itoa(realNodes)), 1),
		phases:        selection("CLUSTER_PHASES", append(slices.Clone(clusterPhases), jobsPhase, agentsPhase)),
		onlyHeadlines: os.Getenv("CLUSTER_HEADLINES") != "",
		scrapes:       os.Getenv("CLUSTER_SCRAPES"),
	}
	for text := range strings.SplitSeq(cmp.Or(os.Getenv("CLUSTER_SIZES"), clusterSizes), ",") {
		p.sizes = append(p.sizes, number("CLUSTER_SIZES", text, p.nodes))
	}
	slices.Sort(p.sizes)
	sides, weirs := selection("CLUSTER_SIDES", sideNames()), os.Getenv("CLUSTER_WEIRS")
	for _, side := range clusterSides {
		if side.setup == kubemark.Kubeadm && weirs != "" {
			side.setup.Servers = number("CLUSTER_WEIRS", weirs, 1)
		}
		if len(sides) == 0 || slices.Contains(sides, side.name) {
			p.sides = append(p.sides, side)
		}
	}
	isWhole := len(p.phases) == 0 && os.Getenv("CLUSTER_SIZES") == ""
	isOneTable := slices.Equal(p.phases, []string{jobsPhase}) || slices.Equal(p.phases, []string{agentsPhase})
	isUsual := p.nodes == realNodes && weirs == ""
	if isUsual && (len(sides) == 0 && (isWhole || isOneTable) || os.Getenv("CLUSTER_UPDATE") != "") {
		p.document = s.document
	}
	return p, errors.Join(errs...)
}

func sideNames() (names []string) {
	for _, side := range clusterSides {
		names = append(names, side.name)
	}
	return names
}

// hasAgents is false for a run that selects sizes, since the agents have their own.
func (p clusterPlan) hasAgents() bool {
	return slices.Contains(p.phases, agentsPhase) || len(p.phases) == 0 && os.Getenv("CLUSTER_SIZES") == ""
}

func (p clusterPlan) hasHollowNodes() bool { return !slices.Equal(p.phases, []string{agentsPhase}) }

// sidesWithJobs leaves out the side managed, whose runners would read as those of the side runners do.
func (p clusterPlan) sidesWithJobs() []clusterSide {
	if len(p.phases) > 0 && !slices.Contains(p.phases, jobsPhase) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(p.sides), func(side clusterSide) bool {
		return side.setup == kubemark.Managed || p.onlyHeadlines && !isHeadline(p.nodes, jobsPhase, side.name)
	})
}

// phasesOf returns the phases of a side at a size, in their order and without the jobs.
func (p clusterPlan) phasesOf(size int, side clusterSide) []string {
	if side.setup == kubemark.Runners {
		return nil
	}
	hasListeners := size > p.nodes
	wanted := p.phases
	switch {
	case len(wanted) > 0:
	case !hasListeners:
		wanted = clusterPhases
	case size <= middleSize:
		wanted = []string{restartPhase, rolloutPhase, slicesPhase}
	default:
		wanted = []string{rolloutPhase}
	}
	changesSlices := hasListeners && (side.name == "weir" || p.scrapes != "")
	return slices.DeleteFunc(slices.Clone(clusterPhases), func(phase string) bool {
		// Listeners cannot list again, so they would not outlast an outage.
		isImpossible := phase == outagePhase && hasListeners || phase == slicesPhase && !changesSlices
		return isImpossible || !slices.Contains(wanted, phase) || p.onlyHeadlines && !isHeadline(size, phase, side.name)
	})
}
