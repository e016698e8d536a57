// Command versus benchmarks weir against the real kube-apiserver that it reads from, with the same objects.
// It runs each `weir bench` scenario against both alternately, so that background load affects both equally.
// The metric is server CPU time per response. Writes always go to the apiserver, and their cost to each
// server, measured while the other is being read, is subtracted.
//
// It prints Markdown. An incorrect response from either server is an error; a missed goal is not.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// settings are read from the environment.
type settings struct {
	pods     int            // VERSUS_PODS
	topology string         // VERSUS_TOPOLOGY: "processes" for 4 shards and a proxy
	rows     *regexp.Regexp // VERSUS_ROWS: selects rows by title
	more     bool           // VERSUS_MORE: run the additional rows instead, with 5,000 nodes
	document string         // VERSUS_DOCUMENT: the Markdown file whose tables a run of all rows replaces
}

// plane is the populated control plane.
type plane struct {
	*cluster.Cluster
	settings
	upstream server
	out      io.Writer // for the tables
}

// server is a target for `weir bench`.
type server struct {
	kubeconfig string
	pids       []int
}

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "versus:", err)
		os.Exit(1)
	}
}

func readSettings() (settings, error) {
	s := settings{pods: 10_000, topology: os.Getenv("VERSUS_TOPOLOGY"), more: os.Getenv("VERSUS_MORE") != ""}
	if os.Getenv("VERSUS_ROWS") == "" && os.Getenv("VERSUS_PODS") == "" {
		s.document = os.Getenv("VERSUS_DOCUMENT")
	}
	var err error
	if text := os.Getenv("VERSUS_PODS"); text != "" {
		if s.pods, err = strconv.Atoi(text); err != nil {
			return s, fmt.Errorf("VERSUS_PODS: %w", err)
		}
	}
	if s.topology != "" && s.topology != "processes" {
		return s, fmt.Errorf("VERSUS_TOPOLOGY=%q is neither empty nor processes", s.topology)
	}
	if s.rows, err = regexp.Compile(os.Getenv("VERSUS_ROWS")); err != nil {
		return s, fmt.Errorf("VERSUS_ROWS: %w", err)
	}
	return s, nil
}

func run(ctx context.Context) error {
	s, err := readSettings()
	if err != nil {
		return err
	}
	began := time.Now()
	c, err := cluster.Start(ctx, s.options())
	if err != nil {
		return err
	}
	defer c.Close()
	var tables strings.Builder
	p := &plane{Cluster: c, settings: s, out: io.MultiWriter(os.Stdout, &tables)}
	if err := p.measureAll(ctx, began); err != nil || s.document == "" {
		return err
	}
	return publish(s.document, s.command(), tables.String())
}

func (p *plane) measureAll(ctx context.Context, began time.Time) error {
	if err := p.fill(ctx); err != nil {
		return err
	}
	fmt.Fprintf(p.out, "`%s` on %s; %s; %d pods on %d nodes, weir as %s.\n\n",
		p.command(), began.UTC().Format("2006-01-02 15:04 UTC"), machine(), p.pods, p.nodes(), p.title())
	fmt.Fprintln(p.out, "| what | KB | kube-apiserver: ms each | weir (with the writes) | ratio (lowest - highest) | goal | |\n|---|---|---|---|---|---|---|")
	measure := p.mainRows
	if p.more {
		measure = p.rest
	}
	if err := measure(ctx); err != nil {
		return err
	}
	fmt.Fprintf(p.out, "\nAll of it took %s.\n", time.Since(began).Round(time.Second))
	return nil
}

// options excludes the load generator's user from the audit log, whose cost would count against the
// apiserver.
func (s settings) options() cluster.Options {
	return cluster.Options{
		Lone: true, Bare: true, Unseeded: true, Gated: s.more, DefaultHistory: true,
		Flags:      []string{"--feature-gates", "ShardedListAndWatch=true"},
		AuditRules: `{"level":"None","users":["admin"]},{"level":"Metadata","verbs":["list","watch"]}`,
		Callers:    stormCallers(),
	}
}

func (s settings) nodes() int {
	if s.more {
		return manyNodes
	}
	return max(1, s.pods/podsEachNode)
}

func (s settings) title() string {
	if s.topology == "" || s.more {
		return "one process"
	}
	return "4 shard nodes and a proxy"
}

// fill creates the pods before weir starts, so that weir begins with a list and an empty window.
func (p *plane) fill(ctx context.Context) (err error) {
	if p.upstream, err = p.server("upstream", p.A.Direct(), p.A.Process().PID()); err != nil {
		return err
	}
	return p.at(ctx, p.upstream, fmt.Sprintf("fill --count %d --nodes %d", p.pods, p.nodes()))
}

func (p *plane) server(name string, endpoint client.Endpoint, pids ...int) (server, error) {
	kubeconfig, err := p.WriteKubeconfig(name, endpoint, cluster.AdminToken)
	return server{kubeconfig, pids}, err
}

// at runs `weir bench` with the space-separated arguments against one server.
func (p *plane) at(ctx context.Context, s server, words string) error {
	return p.bench(ctx, append([]string{"--kubeconfig", s.kubeconfig}, strings.Fields(words)...)...)
}

// bench runs `weir bench`. The error includes its output.
func (p *plane) bench(ctx context.Context, args ...string) error {
	command := p.WeirCommand(ctx, append([]string{"bench"}, args...)...)
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("weir bench %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}
