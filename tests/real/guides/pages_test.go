// Checks of the pages that need no commands: each is followed by a test, and the runbook has every alert.

package guides

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"weir.dev/tests/real/internal/manual"
)

const (
	readme         = "README.md"
	auditing       = "docs/guides/audit.md"
	authentication = "docs/guides/authentication.md"
	benchmarking   = "docs/guides/benchmarking.md"
	directClients  = "docs/guides/direct-clients.md"
	doctor         = "docs/guides/doctor.md"
	firstSteps     = "docs/guides/first-steps.md"
	inFront        = "docs/guides/in-front-of-a-cluster.md"
	install        = "docs/guides/install.md"
	kubelets       = "docs/guides/kubelets.md"
	monitoring     = "docs/guides/monitoring.md"
	pointingPods   = "docs/guides/pods.md"
	runbook        = "docs/guides/runbook.md"
	shardedWatches = "docs/guides/sharded-watches.md"
	ticks          = "docs/guides/ticks.md"
	trouble        = "docs/guides/troubleshooting.md"
	upgrades       = "docs/guides/upgrades.md"
)

// The pages of each test, which fails if it leaves out an unmarked block.
var (
	readmePages = []string{readme, firstSteps}
	hostPages   = []string{inFront, monitoring, doctor, shardedWatches, trouble, auditing, authentication, ticks, kubelets}
	benchPages  = []string{benchmarking}
	chartPages  = []string{install, upgrades, pointingPods, directClients, runbook}
)

func TestEveryGuideWithCommandsHasATest(t *testing.T) {
	root, err := manual.Checkout()
	if err != nil {
		t.Fatal(err)
	}
	paths, err := filepath.Glob(filepath.Join(root, "docs/guides/*.md"))
	if err != nil || len(paths) == 0 {
		t.Fatalf("no guides: %v", err)
	}
	followed := slices.Concat(readmePages, hostPages, benchPages, chartPages)
	for _, path := range paths {
		page := "docs/guides/" + filepath.Base(path)
		if blocks := runnable(t, page); len(blocks) > 0 && !slices.Contains(followed, page) {
			t.Errorf("no test runs %v. Add the page to a test, or mark them with `<!-- not run: REASON -->`", blocks)
		}
	}
}

func TestTheRunbookHasOneParagraphForEachAlert(t *testing.T) {
	var rules struct {
		Groups []struct {
			Rules []struct{ Alert string }
		}
	}
	if err := yaml.Unmarshal([]byte(readPage(t, "deploy/chart/files/alerts.yaml")), &rules); err != nil {
		t.Fatal(err)
	}
	var alerts []string
	for _, group := range rules.Groups {
		for _, rule := range group.Rules {
			if rule.Alert != "" && !slices.Contains(alerts, rule.Alert) {
				alerts = append(alerts, rule.Alert)
			}
		}
	}

	var headings []string
	for _, section := range regexp.MustCompile(`(?m)^## `).Split(readPage(t, runbook), -1)[1:] {
		heading, body, _ := strings.Cut(section, "\n")
		headings = append(headings, heading)
		if body = strings.TrimSpace(body); body == "" || strings.Contains(body, "\n\n") {
			t.Errorf("the section %s is not one paragraph", heading)
		}
	}
	slices.Sort(alerts)
	slices.Sort(headings)
	if len(alerts) == 0 || !slices.Equal(headings, alerts) {
		t.Errorf("the runbook has %v\nthe chart has   %v", headings, alerts)
	}
}

func readPage(t *testing.T, page string) string {
	t.Helper()
	text, err := manual.Read(page)
	if err != nil {
		t.Fatal(err)
	}
	return text
}
