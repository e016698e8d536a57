// The tables of the offload subcommand. Each row is printed and published at once, so that a later failure loses none.
// The document gets only the figures; ratios, goals and verdicts are only printed.

package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"weir.dev/tests/real/internal/audit"
)

const offloadCommand = "make bench-offload"

// workloadRows is the position of all rows that measure CPU time. They keep the order in which they are added.
const workloadRows = 0

var offloadHeader = []any{
	"workload", "apiserver CPU s: direct", "with weir", "ratio", "its requests: direct", "with weir", "ratio", "weir's own CPU s", "goal", "",
}

var publishedHeader = []any{"workload", "apiserver CPU s: direct", "with weir", "its requests: direct", "with weir", "weir's own CPU s"}

// headlines are parts of the titles of the rows that the document shows at once. It folds the others away.
var headlines = []string{"whole consistent lists, quiet", "resourceVersion=0", "passed through", "kubectl get"}

// reportRow is the cells of a row.
type reportRow struct {
	title                                         string
	directCPU, proxiedCPU, cpuRatio               string
	directRequests, proxiedRequests, requestRatio string
	weirCPU                                       string
	goal, verdict                                 string
	// remark qualifies the figures, or is "".
	remark string
}

// cells returns the columns of offloadHeader.
func (r reportRow) cells() []any {
	return dashIfEmpty(r.title, r.directCPU, r.proxiedCPU, r.cpuRatio, r.directRequests, r.proxiedRequests, r.requestRatio,
		r.weirCPU, r.goal, withRemark(r.verdict, r.remark))
}

// publishedCells returns the columns of publishedHeader.
func (r reportRow) publishedCells() []any {
	return dashIfEmpty(withRemark(r.title, r.remark), r.directCPU, r.proxiedCPU, r.directRequests, r.proxiedRequests, r.weirCPU)
}

func (r reportRow) isHeadline() bool {
	return slices.ContainsFunc(headlines, func(part string) bool { return strings.Contains(r.title, part) })
}

func withRemark(text, remark string) string {
	if text == "" || remark == "" {
		return text + remark
	}
	return text + " (" + remark + ")"
}

func dashIfEmpty(texts ...string) (cells []any) {
	for _, text := range texts {
		cells = append(cells, cmp.Or(text, "-"))
	}
	return cells
}

// idleFigures are the cells of a row that only counts requests.
type idleFigures struct {
	direct, proxied, ratio string
	goal                   string
	met                    bool
	void                   error
}

// offloadReport collects rows from concurrent measurements.
type offloadReport struct {
	// document is the file that receives the tables, or "".
	document string
	heading  string

	mu      sync.Mutex
	printed table
	rows    map[int][]reportRow // by position
	notes   []string
	errs    []error
}

func newOffloadReport(out io.Writer, document, heading string) *offloadReport {
	fmt.Fprint(out, heading)
	return &offloadReport{document: document, heading: heading, printed: newTable(out, "", offloadHeader...), rows: map[int][]reportRow{}}
}

func (r *offloadReport) addWorkload(row offloadRow) {
	var goals, missed []string
	for _, g := range row.goals {
		goals = append(goals, g.text)
		if !g.met(row) {
			missed = append(missed, g.text)
		}
	}
	outcome := verdict(len(missed) == 0)
	if len(missed) > 0 && len(missed) < len(goals) {
		outcome += ": " + strings.Join(missed, "; ")
	}
	directCPU, proxiedCPU := row.direct.cpu.Seconds(), row.proxied.cpu.Seconds()
	directRequests, proxiedRequests := float64(row.direct.requests), float64(row.proxied.requests)
	r.add(workloadRows, row.void, reportRow{
		title:     row.title,
		directCPU: seconds(row.direct.cpu), proxiedCPU: seconds(row.proxied.cpu), cpuRatio: ratio(proxiedCPU, directCPU),
		directRequests: thousands(row.direct.requests), proxiedRequests: thousands(row.proxied.requests),
		requestRatio: ratio(proxiedRequests, directRequests), weirCPU: seconds(row.proxied.weirCPU),
		goal: strings.Join(goals, "; "), verdict: outcome, remark: row.remark,
	})
	if len(missed) > 0 {
		explain(row.title, row.proxied.completed)
	}
}

func (r *offloadReport) addIdle(c idleCase, f idleFigures, requests []audit.Entry) {
	r.add(c.position(), f.void, reportRow{
		title: c.title, directRequests: f.direct, proxiedRequests: f.proxied, requestRatio: f.ratio, goal: f.goal, verdict: verdict(f.met),
	})
	if f.met {
		return
	}
	counts := map[string]int{}
	for _, e := range requests {
		counts[e.Verb+" "+cmp.Or(e.ObjectRef.Resource, e.URI)]++
	}
	explain(c.title, counts)
}

// addFailure adds a row for a measurement that gave no figures.
func (r *offloadReport) addFailure(position int, title string, err error) {
	r.add(position, err, reportRow{title: title})
}

// add prints and publishes a row. A void row fails the run.
func (r *offloadReport) add(position int, void error, row reportRow) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if void != nil {
		reason, _, _ := strings.Cut(void.Error(), "\n")
		row.verdict, row.remark = "", "void: "+reason
		r.errs = append(r.errs, fmt.Errorf("%s: %w", row.title, void))
	}
	r.printed.add(row.cells()...)
	r.rows[position] = append(r.rows[position], row)
	r.publish()
}

// addNote adds a sentence about the run. It is printed, but not published.
func (r *offloadReport) addNote(note string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notes = append(r.notes, note)
}

// finish prints the notes, and returns the errors of all rows.
func (r *offloadReport) finish(took time.Duration) error {
	r.addNote(fmt.Sprintf("All of it took %s.", took.Round(time.Second)))
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintf(r.printed.out, "\n%s\n", strings.Join(r.notes, "\n"))
	r.publish()
	return errors.Join(r.errs...)
}

func (r *offloadReport) publish() {
	if r.document == "" || len(r.rows) == 0 {
		return
	}
	var text, further strings.Builder
	text.WriteString(r.heading)
	headlineRows, furtherRows := newTable(&text, "", publishedHeader...), newTable(&further, "", publishedHeader...)
	for _, position := range slices.Sorted(maps.Keys(r.rows)) {
		for _, row := range r.rows[position] {
			if row.isHeadline() {
				headlineRows.add(row.publishedCells()...)
			} else {
				furtherRows.add(row.publishedCells()...)
			}
		}
	}
	fmt.Fprintf(&text, "\n<details><summary>Further workloads, and idle clients</summary>\n%s\n</details>\n", &further)
	if err := publish(r.document, offloadCommand, text.String()); err != nil {
		r.errs = append(r.errs, err)
		r.document = ""
	}
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.2f", d.Seconds()) }

// explain prints the requests behind a missed goal to stderr, outside the table.
func explain(title string, requests map[string]int) {
	fmt.Fprintf(os.Stderr, "%s: requests with weir: %v\n", title, requests)
}
