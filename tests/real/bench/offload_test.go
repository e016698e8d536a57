// Tests of the offload subcommand's counting, checks and tables.

package main

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

func TestAWatchCountsWhenItOpens(t *testing.T) {
	scrapeOf := func(ended, open, own float64) cluster.Metrics {
		return cluster.Metrics{
			endedMetric + `{result="success"}`:             ended,
			`apiserver_longrunning_requests{verb="WATCH"}`: open,
			`apiserver_selfrequest_total{verb="GET"}`:      own,
		}
	}
	before := scrapeOf(100, 50, 30)
	for name, c := range map[string]struct {
		after cluster.Metrics
		want  int
	}{
		"only the scrape and the apiserver's own": {scrapeOf(104, 50, 33), 0},
		"7 watches opened":                        {scrapeOf(101, 57, 30), 7},
		"7 watches ended":                         {scrapeOf(108, 43, 30), 0},
		"7 watches renewed":                       {scrapeOf(108, 50, 30), 7},
	} {
		if got := requestsBetween(before, c.after); got != c.want {
			t.Errorf("%s: %d requests, want %d", name, got, c.want)
		}
	}
}

func answeredBy(sources ...string) *samples {
	answers := newSamples()
	for _, source := range sources {
		answers.record(time.Now(), http.Header{client.AnsweredByHeader: {source}}, nil)
	}
	return answers
}

func TestAScrapeIsRepeatedWhileTheAPIServersOwnRequestsEnd(t *testing.T) {
	own := []float64{3, 4, 4, 7, 7, 7}
	got, err := scrapeUntilSettled(func() (cluster.Metrics, error) {
		next := own[0]
		own = own[1:]
		return cluster.Metrics{endedMetric: 1, selfMetric: next}, nil
	})
	if err != nil || got.Sum(selfMetric) != 7 || got.preceding != 4 {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestARowIsVoidUnlessTheExpectedServerAnswered(t *testing.T) {
	failed := answeredBy("mirror")
	failed.record(time.Now(), nil, errors.New("status 500"))
	for name, c := range map[string]struct {
		direct, proxied *samples
		passed, void    bool
	}{
		"mirror":              {direct: answeredBy(""), proxied: answeredBy("mirror", "mirror; revision")},
		"passed as intended":  {direct: answeredBy(""), proxied: answeredBy("passed; freshness"), passed: true},
		"passed":              {direct: answeredBy(""), proxied: answeredBy("mirror", "passed; encoding"), void: true},
		"listed upstream":     {direct: answeredBy(""), proxied: answeredBy("mirror; list"), void: true},
		"weir bypassed":       {direct: answeredBy(""), proxied: answeredBy(""), void: true},
		"direct through weir": {direct: answeredBy("mirror"), proxied: answeredBy("mirror"), void: true},
		"no response":         {direct: answeredBy(""), proxied: answeredBy(), void: true},
		"failure":             {direct: answeredBy(""), proxied: failed, void: true},
	} {
		if err := checkSources(c.direct, c.proxied, c.passed); (err != nil) != c.void {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestARowOfSmallReadsAcceptsSomeDirectReads(t *testing.T) {
	for sources, void := range map[[3]string]bool{
		{"mirror", "mirror", "passed; freshness"}:            false,
		{"mirror", "passed; freshness", "passed; freshness"}: true,
		{"mirror", "mirror", "passed; loading"}:              true,
	} {
		if err := checkSmallReads(answeredBy(""), answeredBy(sources[:]...)); (err != nil) != void {
			t.Errorf("%q: %v", sources, err)
		}
	}
}

func TestAnIdleRowCountsItsOwnReadsAndReviews(t *testing.T) {
	start := time.Now()
	for _, c := range []struct {
		user, verb, resource string
		after                time.Duration
		counted              bool
	}{
		{"idle-a-proxied-own", "list", "pods", 0, true},
		{"system:serviceaccount:default:idle-a-proxied", "create", "selfsubjectreviews", 0, true},
		{"system:anonymous", "get", "", 0, true},
		{"idle-a-proxied", "update", "leases", 0, false},
		{"idle-a-direct", "list", "pods", 0, false},
		{"idle-b-proxied-own", "list", "pods", 0, false},
		{"idle-a-proxied-own", "list", "pods", time.Minute, false},
	} {
		entry := audit.Entry{Verb: c.verb, Received: start.Add(c.after)}
		entry.User.Username = c.user
		entry.ObjectRef.Resource = c.resource
		s := idleSide{user: "idle-a-proxied", weir: &cluster.Weir{}}
		s.collect([]audit.Entry{entry}, start, time.Minute)
		if counted := len(s.requests) == 1; counted != c.counted {
			t.Errorf("%+v: counted is %t", c, counted)
		}
	}
}

func TestFinishedRowsArePublishedDespiteAFailure(t *testing.T) {
	file := filepath.Join(t.TempDir(), "performance.md")
	if err := os.WriteFile(file, []byte("<!-- "+offloadCommand+" -->\n"+endMarker), 0o600); err != nil {
		t.Fatal(err)
	}
	var printed strings.Builder
	report := newOffloadReport(&printed, file, "heading\n")
	report.addWorkload(offloadRow{
		title: "lists", direct: cost{cpu: 4 * time.Second, requests: 10}, proxied: cost{cpu: time.Second / 4, requests: 20},
		goals: []goal{cpuAtMost(10), requestsAtMost(3)},
	})
	report.addNote("A note.")
	report.addFailure(workloadRows, "kubectl get", errors.New("no memory"))
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	headline, further, _ := strings.Cut(string(text), "<details>")
	if !strings.HasSuffix(headline, "---|\n| kubectl get (void: no memory) | - | - | - | - | - |\n\n") ||
		!strings.HasSuffix(further, "---|\n| lists | 4.00 | 0.25 | 10 | 20 | 0.00 |\n\n</details>\n"+endMarker) {
		t.Errorf("the page has:\n%s", text)
	}
	if report.finish(0) == nil {
		t.Error("a void row did not fail the run")
	}
	for _, want := range []string{
		"| lists | 4.00 | 0.25 | 0.06 | 10 | 20 | 2.00 | 0.00 | CPU ≤ 1/10; requests ≤ 1/3 | missed: requests ≤ 1/3 |",
		"| void: no memory |",
		"A note.\n",
	} {
		if !strings.Contains(printed.String(), want) {
			t.Errorf("no %q in\n%s", want, &printed)
		}
	}
}
