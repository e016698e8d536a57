package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// row is one measurement: the words of `weir bench`, and how many times less processor time weir is to use.
type row struct {
	title string
	words string
	goal  float64
}

// podsEachNode is what the goal for the pods of one node was set with.
const podsEachNode = 20

// Rates are such that both sustain them on two processors, which the generator and its checks share. A write comes before each
// list, so that no answer is of use for the next one.
var rows = []row{
	{"LIST, JSON", "lists --freshness any --write-between --rate 0.6 --duration 20s", 12},
	{"LIST in pages of 500", "lists --shape paged:500 --write-between --rate 0.4 --duration 20s", 10},
	{"LIST, gzip", "--gzip lists --freshness any --write-between --rate 0.4 --duration 20s", 3},
	{"one of 16 ranges", "lists --shape sharded:16 --freshness any --write-between --rate 5 --duration 14s", 12},
	{"label with 1 % hits", "lists --shape label --freshness any --write-between --rate 15 --duration 14s", 10},
	{"pods of one node", "lists --shape same-node --freshness any --write-between --rate 80 --duration 20s", 10},
	{"the same, another node and so a review each time", "lists --shape node --freshness any --write-between --rate 60 --duration 14s", 10},
	{"500 watchers, single events", singleEvents, 4},
	{"500 watchers, bursts of 16", bursts, 8},
	{"LIST, protobuf", "lists --form protobuf --freshness any --write-between --rate 1 --duration 16s", 8},
	{"LIST, metadata only", "lists --form metadata --freshness any --write-between --rate 0.8 --duration 20s", 10},
}

const (
	singleEvents = "watches --watchers 500 --rate 20 --duration 14s"
	bursts       = "watches --watchers 500 --rate 32 --burst 16 --duration 14s"
)

// pair is two servers that are compared, and the words that say who takes the writes.
type pair struct {
	weir, apiserver server
	writes          []string
}

// rounds are how often both are asked in turn.
const rounds = "2"

// report is what is read of the file that `weir bench --json` writes.
type report struct {
	Rows []struct {
		Count, Bytes, Seconds float64
		Void                  bool
		Endpoint              string
		Figures               []struct {
			What  string
			Value float64
		}
		Servers []struct {
			CPU float64 `json:"cpu_seconds"`
		}
	}
	Comparisons []struct {
		Void   bool
		Ratios []struct {
			Figure                        string
			A, B, Median, Lowest, Highest float64
		}
	}
}

func (p *plane) mainRows(ctx context.Context) error {
	weir, err := p.StartMeasuredAs(ctx, p.topology, []string{"pods"})
	if err != nil {
		return err
	}
	defer weir.Kill()
	measured, err := p.server("weir-measured", weir.Endpoint(0), weir.PIDs()...)
	if err != nil {
		return err
	}
	return p.print(ctx, p.besideUpstream(measured), rows...)
}

func (p *plane) besideUpstream(weir server) pair {
	return pair{weir, p.upstream, []string{"--writes", "b"}}
}

// print measures those of the rows that are wanted.
func (p *plane) print(ctx context.Context, both pair, rows ...row) error {
	for _, r := range rows {
		if !p.rows.MatchString(r.title) {
			continue
		}
		line, err := p.measure(ctx, both, r)
		if err != nil {
			return fmt.Errorf("%s: %w", r.title, err)
		}
		fmt.Fprintln(p.out, line)
	}
	return nil
}

// measure asks both and returns a line of the table. Weir loads the mirror of an encoding when it is first wanted, as
// kube-apiserver has its cache at its start: that does not count.
func (p *plane) measure(ctx context.Context, both pair, r row) (string, error) {
	if words, _, _ := strings.Cut(r.words, " --rate"); strings.Contains(words, "--form") {
		if err := p.at(ctx, both.weir, words+" --rate 0.5 --duration 8s"); err != nil {
			return "", err
		}
	}
	args := append([]string{"--compare", both.weir.kubeconfig, both.apiserver.kubeconfig, "--rounds", rounds}, both.writes...)
	for side, s := range map[string]server{"a": both.weir, "b": both.apiserver} {
		for _, pid := range s.pids {
			args = append(args, "--pid", fmt.Sprintf("%s:%d", side, pid))
		}
	}
	said, err := p.report(ctx, r.words, args...)
	if err != nil {
		return "", err
	}
	return r.line(said)
}

// report runs `weir bench` and reads its rows, of which there is one at least.
func (p *plane) report(ctx context.Context, words string, args ...string) (said report, err error) {
	file := filepath.Join(p.Dir, "row.json")
	if err := p.bench(ctx, slices.Concat(strings.Fields(words), args, []string{"--json", file})...); err != nil {
		return said, err
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return said, err
	}
	if err = json.Unmarshal(text, &said); err == nil && len(said.Rows) == 0 {
		err = errors.New("nothing was measured")
	}
	return said, err
}

// gross is weir's milliseconds for each, with nothing taken off.
func (said report) gross() float64 {
	var seconds, count float64
	for _, row := range said.Rows {
		if !strings.HasPrefix(row.Endpoint, "A ") {
			continue
		}
		count += row.Count
		for _, server := range row.Servers {
			seconds += server.CPU
		}
	}
	return seconds * 1e3 / count
}

func verdict(holds, void bool) string {
	switch {
	case void:
		return "void: a rate was not held"
	case holds:
		return "holds"
	}
	return "missed"
}

func (r row) line(said report) (string, error) {
	if len(said.Comparisons) == 0 {
		return "", errors.New("nothing was compared")
	}
	for _, comparison := range said.Comparisons {
		for _, ratio := range comparison.Ratios {
			if ratio.Figure != "CPU ms each" || ratio.Lowest == 0 {
				continue
			}
			times, kilobytes := 1/ratio.Median, said.Rows[0].Bytes/said.Rows[0].Count/1e3
			return fmt.Sprintf("| %s | %.1f | %.4g | %.3g (%.3g) | %.1fx (%.1f - %.1f) | %gx | %s |", r.title, kilobytes,
				ratio.B, ratio.A, said.gross(), times, 1/ratio.Highest, 1/ratio.Lowest, r.goal, verdict(times >= r.goal, comparison.Void)), nil
		}
	}
	return fmt.Sprintf("| %s | - | - | - | too little beside the writes | %gx | void |", r.title, r.goal), nil
}
