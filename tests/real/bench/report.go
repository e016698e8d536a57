// The tables of the offload subcommand. Each row is printed and published at once, so that a later failure loses none.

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

	"weir.dev/tests/real/audit"
)

const offloadCommand = "make bench-offload"

// workloadRows is the position of all rows that measure CPU time. They keep the order in which they are added.
const workloadRows = 0

var offloadHeader = []any{
	"workload", "apiserver CPU s: direct", "with weir", "ratio", "its requests: direct", "with weir", "ratio", "weir's own CPU s", "goal", "",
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

	mu        sync.Mutex
	printed   table
	rows      map[int][][]any // by position
	breakEven [][]any
	notes     []string
	errs      []error
}

func newOffloadReport(out io.Writer, document, heading string) *offloadReport {
	fmt.Fprint(out, heading)
	return &offloadReport{document: document, heading: heading, printed: newTable(out, "", offloadHeader...), rows: map[int][][]any{}}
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
	if row.load.amount > 0 && row.void == nil {
		r.mu.Lock()
		r.breakEven = append(r.breakEven, []any{row.title, row.load.unit, int(row.load.amount),
			row.load.breakEven(proxiedCPU, directCPU), row.load.breakEven(proxiedRequests, directRequests)})
		r.mu.Unlock()
	}
	r.add(workloadRows, row.void, outcome+row.remark, row.title,
		seconds(row.direct.cpu), seconds(row.proxied.cpu), ratio(proxiedCPU, directCPU),
		row.direct.requests, row.proxied.requests, ratio(proxiedRequests, directRequests),
		seconds(row.proxied.weirCPU), strings.Join(goals, "; "))
	if len(missed) > 0 {
		explain(row.title, row.proxied.completed)
	}
}

func (r *offloadReport) addIdle(c idleCase, f idleFigures, requests []audit.Entry) {
	r.add(c.position(), f.void, verdict(f.met), c.title, "-", "-", "-", f.direct, f.proxied, cmp.Or(f.ratio, "-"), "-", f.goal)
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
	r.add(position, err, "", title, "-", "-", "-", "-", "-", "-", "-", "-")
}

// add adds a row that starts with its title. A void row fails the run.
func (r *offloadReport) add(position int, void error, outcome string, cells ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if void != nil {
		reason, _, _ := strings.Cut(void.Error(), "\n")
		outcome = "void: " + reason
		r.errs = append(r.errs, fmt.Errorf("%s: %w", cells[0], void))
	}
	cells = append(cells, outcome)
	r.printed.add(cells...)
	r.rows[position] = append(r.rows[position], cells)
	r.publish()
}

func (r *offloadReport) addNote(note string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notes = append(r.notes, note)
}

// finish prints the break-even points and the notes, and returns the errors of all rows.
func (r *offloadReport) finish(took time.Duration) error {
	r.addNote(fmt.Sprintf("All of it took %s.", took.Round(time.Second)))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.writeFooter(r.printed.out)
	r.publish()
	return errors.Join(r.errs...)
}

func (r *offloadReport) publish() {
	if r.document == "" || len(r.rows) == 0 {
		return
	}
	var text strings.Builder
	text.WriteString(r.heading)
	results := newTable(&text, "", offloadHeader...)
	for _, position := range slices.Sorted(maps.Keys(r.rows)) {
		for _, cells := range r.rows[position] {
			results.add(cells...)
		}
	}
	r.writeFooter(&text)
	if err := publish(r.document, offloadCommand, text.String()); err != nil {
		r.errs = append(r.errs, err)
		r.document = ""
	}
}

func (r *offloadReport) writeFooter(out io.Writer) {
	if len(r.breakEven) > 0 {
		t := newTable(out, "", "workload", "unit", "measured at", "break-even: CPU", "requests")
		for _, cells := range r.breakEven {
			t.add(cells...)
		}
	}
	fmt.Fprintf(out, "\n%s\n", strings.Join(r.notes, "\n"))
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.2f", d.Seconds()) }

// explain prints the requests behind a missed goal to stderr, outside the table.
func explain(title string, requests map[string]int) {
	fmt.Fprintf(os.Stderr, "%s: requests with weir: %v\n", title, requests)
}
