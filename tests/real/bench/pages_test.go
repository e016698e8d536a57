// Tests of the committed pages that the benchmarks write to.

package main

import (
	"regexp"
	"strings"
	"testing"
)

const (
	performancePage = "../../../docs/performance.md"
	methodsPage     = "README.md"
)

// pageOf is where the Makefile sends each table.
var pageOf = map[string]string{
	clusterCommand: performancePage, jobsSection: performancePage, agentsSection: performancePage,
	eventsCommand: performancePage, waitsCommand: performancePage,
	offloadCommand: methodsPage, defaultsCommand: methodsPage, largestCommand: methodsPage,
	recoveryCommand: methodsPage, scaleCommand: methodsPage, roundTripsCommand: methodsPage,
}

func publishedSection(t *testing.T, command string) string {
	t.Helper()
	_, rest, _ := strings.Cut(readText(t, pageOf[command]), "<!-- "+command+" -->\n")
	section, _, isFound := strings.Cut(rest, endMarker)
	if !isFound {
		t.Fatalf("%s has no section for %q", pageOf[command], command)
	}
	return section
}

func TestEveryPublishedTableNamesTheVersionOfWeir(t *testing.T) {
	for command := range pageOf {
		if heading, _, _ := strings.Cut(publishedSection(t, command), "\n"); !regexp.MustCompile(`; weir \d+\.\d+\.\d+`).MatchString(heading) {
			t.Errorf("no version in %q", heading)
		}
	}
}

func TestTheMakefileSendsEachTableToItsPage(t *testing.T) {
	line := regexp.MustCompile(`(?m)^(.*): BENCH_PAGE = tests/real/bench/README.md$`).FindStringSubmatch(readText(t, "../../../Makefile"))
	if line == nil {
		t.Fatal("no target writes to this directory's README")
	}
	for command, page := range pageOf {
		_, target, _ := strings.Cut(command, "make ")
		if strings.Contains(line[1], target) != (page == methodsPage) {
			t.Errorf("%s does not write to %s", target, page)
		}
	}
}

func TestThePublishedOffloadTableHasTodaysColumns(t *testing.T) {
	var header strings.Builder
	newTable(&header, "", publishedHeader...)
	if !strings.Contains(publishedSection(t, offloadCommand), header.String()) {
		t.Errorf("the page lacks %q", &header)
	}
}

func TestThePublishedMediansAreThoseOfTheSavedRuns(t *testing.T) {
	saved, err := readRuns(performancePage)
	if err != nil {
		t.Fatal(err)
	}
	for _, layout := range []tableLayout{clusterLayout, jobsLayout, agentsLayout} {
		if len(saved[layout.command]) == 0 {
			t.Fatalf("%s has no run of %q", runsFile(performancePage), layout.command)
		}
		if got, want := publishedSection(t, layout.command), layout.render(saved[layout.command]...); got != want {
			t.Errorf("the page has\n%s\nbut its runs give\n%s", got, want)
		}
	}
}
