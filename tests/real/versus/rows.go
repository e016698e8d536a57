package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// row is one measurement: the words of `weir bench`, and how many times less processor time weir is to use.
type row struct {
	title string
	words string
	goal  float64
}

// Rates are such that both sustain them on two processors, which the generator and its checks share. A write comes before each
// list, so that no answer is of use for the next one.
var rows = []row{
	{"LIST, JSON", "lists --freshness any --write-between --rate 0.4 --duration 24s", 12},
	{"LIST, protobuf", "lists --form protobuf --freshness any --write-between --rate 0.4 --duration 24s", 8},
	{"LIST in pages of 500", "lists --shape paged:500 --write-between --rate 0.3 --duration 24s", 10},
	{"LIST, gzip", "--gzip lists --freshness any --write-between --rate 0.2 --duration 50s", 3},
	{"one of 16 ranges", "lists --shape sharded:16 --freshness any --write-between --rate 4 --duration 16s", 12},
	{"label with 1 % hits", "lists --shape label --freshness any --write-between --rate 10 --duration 16s", 10},
	{"pods of one node", "lists --shape node --freshness any --write-between --rate 20 --duration 20s", 10},
	{"LIST, metadata only", "lists --form metadata --freshness any --write-between --rate 0.6 --duration 24s", 10},
	{"500 watchers, single events", "watches --watchers 500 --rate 10 --duration 20s", 4},
	{"500 watchers, bursts of 16", "watches --watchers 500 --rate 16 --burst 16 --duration 20s", 8},
}

// rounds are how often both are asked in turn.
const rounds = "2"

// report is what is read of the file that `weir bench --json` writes.
type report struct {
	Comparisons []struct {
		Void   bool
		Ratios []struct {
			Figure                        string
			A, B, Median, Lowest, Highest float64
		}
	}
}

// warm asks weir for a while before anything counts: it loads the mirror of an encoding, and makes an index, when they are first
// wanted. kube-apiserver has done the like at its start.
func (p *pair) warm(ctx context.Context, r row) error {
	words, _, _ := strings.Cut(r.words, " --rate")
	if !strings.Contains(words, "lists") {
		return nil
	}
	return p.bench(ctx, append([]string{"--kubeconfig", p.weir}, strings.Fields(words+" --rate 0.5 --duration 8s")...)...)
}

// measure asks both and returns a line of the table.
func (p *pair) measure(ctx context.Context, r row) (string, error) {
	if err := p.warm(ctx, r); err != nil {
		return "", err
	}
	file := filepath.Join(p.Dir, "row.json")
	args := []string{"--compare", p.weir, p.upstream, "--writes", "b", "--rounds", rounds, "--json", file}
	for _, pid := range p.weirPIDs {
		args = append(args, "--pid", fmt.Sprintf("a:%d", pid))
	}
	for _, pid := range p.upstreamPIDs {
		args = append(args, "--pid", fmt.Sprintf("b:%d", pid))
	}
	if err := p.bench(ctx, append(args, strings.Fields(r.words)...)...); err != nil {
		return "", err
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	var said report
	if err := json.Unmarshal(text, &said); err != nil {
		return "", err
	}
	return r.line(said)
}

func (r row) line(said report) (string, error) {
	if len(said.Comparisons) == 0 {
		return "", errors.New("nothing was compared")
	}
	for _, comparison := range said.Comparisons {
		for _, ratio := range comparison.Ratios {
			if ratio.Figure != "CPU ms each" {
				continue
			}
			times, verdict := 1/ratio.Median, "missed"
			if times >= r.goal {
				verdict = "holds"
			}
			if comparison.Void {
				verdict = "void: a rate was not held"
			}
			return fmt.Sprintf("| %s | %.3g | %.3g | %.1fx (%.1f - %.1f) | %gx | %s |",
				r.title, ratio.B, ratio.A, times, 1/ratio.Highest, 1/ratio.Lowest, r.goal, verdict), nil
		}
	}
	return fmt.Sprintf("| %s | - | - | too little beside the writes | %gx | void |", r.title, r.goal), nil
}
