// The record of the long jobs' results, which outlasts a run and a checkout.

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

type result string

const (
	notRun  result = "pending"
	passed  result = "passed"
	failed  result = "failed"
	skipped result = "skipped"
)

// entry is one line of the ledger. The last entry for a commit and a job counts.
type entry struct {
	commit string
	job    string
	result result
	// ranOn differs from commit if the pass was carried over.
	ranOn string
	day   string
}

func (e entry) isCarried() bool { return e.result == passed && e.ranOn != e.commit }

type ledger struct {
	path    string
	entries []entry
}

// ledgerPath is outside the checkout, so that a result leaves the tree clean.
func ledgerPath() (string, error) {
	if path := os.Getenv("WEIR_LEDGER"); path != "" {
		return path, nil
	}
	cache, err := os.UserCacheDir()
	return filepath.Join(cache, "weir-long-jobs.tsv"), err
}

func openLedger(path string) (*ledger, error) {
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	l := &ledger{path: path}
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		if len(fields) != 5 || !strings.HasSuffix(line, "\n") {
			return nil, fmt.Errorf("%s: the line %q is damaged; remove it", path, line)
		}
		l.entries = append(l.entries, entry{commit: fields[0], job: fields[1], result: result(fields[2]), ranOn: fields[3], day: fields[4]})
	}
	// Writing nothing finds a wrong path before a job has taken an hour.
	return l, l.appendText("")
}

func (l *ledger) appendText(text string) error {
	if err := os.MkdirAll(filepath.Dir(l.path), 0o755); err != nil {
		return err
	}
	file, err := os.OpenFile(l.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	return errors.Join(err, file.Close())
}

func (l *ledger) add(e entry) error {
	l.entries = append(l.entries, e)
	return l.appendText(strings.Join([]string{e.commit, e.job, string(e.result), e.ranOn, e.day}, "\t") + "\n")
}

// record adds a result of today.
func (l *ledger) record(commit, job string, r result) error {
	return l.add(entry{commit: commit, job: job, result: r, ranOn: commit, day: time.Now().UTC().Format(time.DateOnly)})
}

// last returns the entry that counts, and whether the ledger has one.
func (l *ledger) last(commit, job string) (entry, bool) {
	last, found := entry{commit: commit, job: job, result: notRun}, false
	for _, e := range l.entries {
		if e.commit == commit && e.job == job {
			last, found = e, true
		}
	}
	return last, found
}

func (l *ledger) failures(commit, job string) (count int) {
	for _, e := range l.entries {
		if e.commit == commit && e.job == job && e.result == failed {
			count++
		}
	}
	return count
}
