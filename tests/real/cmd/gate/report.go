// Counts results and prints progress.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"
)

// report collects the results of all jobs.
type report struct {
	settings settings
	expected expectedSkips
	began    time.Time

	mu        sync.Mutex
	out       io.Writer
	lastPrint time.Time
	running   map[string]bool
	passed    []string
	skipped   []string // jobs, each with the way to enable it
	failed    int
	repeats   []string // the commands that repeat the failures
	// ranTest is false while only builds and static checks have passed.
	ranTest bool
}

func newReport(out io.Writer, s settings) *report {
	return &report{settings: s, began: time.Now(), out: out, lastPrint: time.Now(), running: map[string]bool{}}
}

// printf prints with the time since the start. The caller holds the lock.
func (r *report) printf(format string, args ...any) {
	r.lastPrint = time.Now()
	elapsed := int(time.Since(r.began).Seconds())
	fmt.Fprintf(r.out, "[%2d:%02d] %s\n", elapsed/60, elapsed%60, fmt.Sprintf(format, args...))
}

// heartbeat names the running jobs after each minute of silence.
func (r *report) heartbeat(ctx context.Context) {
	for ctx.Err() == nil {
		time.Sleep(5 * time.Second)
		r.mu.Lock()
		if len(r.running) > 0 && time.Since(r.lastPrint) >= time.Minute {
			r.printf("still running: %s", strings.Join(slices.Sorted(maps.Keys(r.running)), ", "))
		}
		r.mu.Unlock()
	}
}

// abort records a failure of the run itself.
func (r *report) abort(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failed++
	r.printf("FAIL  %v", err)
}

// notef tells what the run is doing.
func (r *report) notef(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.printf(format, args...)
}

// skipJob records a job that cannot run without a tool. In CI that is a failure.
func (r *report) skipJob(job string, missing *tool) {
	text := fmt.Sprintf("%s needs %s. To enable it: %s", job, missing.name, missing.remedy())
	if r.settings.ci {
		r.abort(errors.New(text))
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.skipped = append(r.skipped, text)
	r.printf("SKIP  %s", text)
}

func (r *report) hasSkippedJobs() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.skipped) > 0
}

// results has a line for each test that passed.
func (r *report) results() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(r.passed, "\n")
}

// finish prints the last lines and reports whether the run passed. A run without a test fails.
func (r *report) finish() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.ranTest && r.failed == 0 {
		r.failed++
		r.printf("FAIL  no test ran")
	}
	if len(r.repeats) > 0 {
		fmt.Fprintf(r.out, "To repeat the failures:\n  %s\n", strings.Join(r.repeats, "\n  "))
	}
	counts := fmt.Sprintf("%d passed, %d failed", len(r.passed), r.failed)
	if len(r.skipped) > 0 {
		fmt.Fprintf(r.out, "Skipped jobs:\n  %s\n", strings.Join(r.skipped, "\n  "))
		counts += fmt.Sprintf(", %d skipped", len(r.skipped))
	}
	fmt.Fprintln(r.out, counts)
	return r.failed == 0
}

// progress is the part of the report that belongs to one job. Only that job's goroutine uses it.
type progress struct {
	report *report
	job    string
	began  time.Time
	seed   string // the last WEIR_SEED that the job printed
	isTest bool   // false for a build or a static check
	// repeatedReads is the last WEIR_REPEATS that the job printed.
	repeatedReads string
	// isFiltered is set if the plan names tests. Renaming them must not leave the job empty.
	isFiltered bool
	// isMakeTest is set for the job that runs all Rust tests. Cargo repeats one of them.
	isMakeTest bool

	passed  int
	failed  int
	skipped []string
}

func (r *report) begin(job string) *progress {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running[job] = true
	return &progress{report: r, job: job, began: time.Now(), isTest: true}
}

func (p *progress) pass(test string) {
	p.passed++
	r := p.report
	r.mu.Lock()
	defer r.mu.Unlock()
	r.passed = append(r.passed, test)
	r.ranTest = r.ranTest || p.isTest
}

// skip fails the test unless tests/skips.txt expects it.
func (p *progress) skip(test string) {
	r := p.report
	if !r.expected.allow(r.settings, p.job, test) {
		top, _, _ := strings.Cut(test, "/")
		p.fail(test, "skipped, and tests/skips.txt does not expect it\n", p.repeat(top))
		return
	}
	p.skipped = append(p.skipped, test)
}

// fail prints a failure at once.
func (p *progress) fail(test, output, repeat string) {
	p.failed++
	r := p.report
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failed++
	if !slices.Contains(r.repeats, repeat) {
		r.repeats = append(r.repeats, repeat)
	}
	r.printf("FAIL  %s: %s\n%s  repeat: %s", p.job, test, printable(output), repeat)
}

func (p *progress) print(output string) {
	p.report.mu.Lock()
	defer p.report.mu.Unlock()
	p.report.printf("output of %s:\n%s", p.job, printable(output))
}

// repeat is the command that runs one test of this job again, or the whole job if test is empty.
func (p *progress) repeat(test string) string {
	if p.isMakeTest && test != "" {
		return shellWords([]string{"cargo", "test", "--workspace", "--no-default-features", test})
	}
	words := []string{"make", "test-one", "JOB=" + p.job}
	if p.report.settings.long {
		words[1] = "test-long"
	}
	if test != "" {
		words = append(words, "TEST="+test)
	}
	if p.seed != "" {
		words = append(words, "WEIR_SEED="+p.seed)
	}
	if p.report.settings.plain {
		words = append(words, "WEIR_PLAIN=1")
	}
	return shellWords(words)
}

// cancel removes a job that was interrupted.
func (p *progress) cancel() {
	p.report.mu.Lock()
	defer p.report.mu.Unlock()
	delete(p.report.running, p.job)
}

// end prints the job's line, and the tests that tests/skips.txt let it leave out.
func (p *progress) end(cpu time.Duration) {
	if p.isFiltered && p.passed+p.failed == 0 {
		p.fail("the selection", "no test matches\n", p.repeat(""))
	}
	p.cancel()
	verdict := "ok"
	details := fmt.Sprintf("%d passed", p.passed)
	if p.failed > 0 {
		verdict = "FAIL"
		details += fmt.Sprintf(", %d failed", p.failed)
	}
	if p.repeatedReads != "" {
		details += ", " + p.repeatedReads + " reads repeated"
	}
	if p.seed != "" {
		details += ", WEIR_SEED=" + p.seed
	}
	for _, test := range p.skipped {
		details += "\n                left out: " + test
	}
	p.report.mu.Lock()
	defer p.report.mu.Unlock()
	p.report.printf("%-5s %-36s %4.0f s, %4.0f s CPU, %s", verdict, p.job, time.Since(p.began).Seconds(), cpu.Seconds(), details)
}

// printable replaces control characters: failures quote binary responses, which would make a log unreadable for grep.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if r == '\n' || r == '\t' || unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}, text)
}
