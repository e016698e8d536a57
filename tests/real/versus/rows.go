// The CPU time comparisons.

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

// row is one measurement: the `weir bench` arguments, and the target ratio of apiserver to weir CPU time.
type row struct {
	title string
	words string
	goal  float64
}

// podsEachNode is the pod density that the per-node list goal assumes.
const podsEachNode = 20

// The rates are sustainable for both servers on two cores shared with the load generator. A write precedes
// each list, so that no response can be reused.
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

// pair is the two servers to compare, and the arguments that select the target of the writes.
type pair struct {
	weir, apiserver server
	writes          []string
}

// rounds is the number of times the benchmark alternates between the servers.
const rounds = "2"

// report is the subset of the `weir bench --json` output that versus reads.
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

// print measures and prints the rows selected by VERSUS_ROWS.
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

// measure runs a row against both servers and returns a table line. It warms up non-default encodings first,
// because weir loads those mirrors on demand while kube-apiserver fills its cache at startup.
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

// report runs `weir bench` and parses its report, which must have at least one row.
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

// gross returns weir's CPU milliseconds per response, without subtracting the cost of writes.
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
