// The offload workloads of agents that repeat a read, as profiles for `weir bench run`, or that hold an idle watch.

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/benchrun"
	"weir.dev/tests/real/internal/client"
)

const (
	// warmUpRounds bounds the wait for a mirror that starts on demand.
	warmUpRounds = 10
	// introductions is the number of reads after which weir knows an agent's user, and sees that the agents are its fleet.
	introductions = 3
)

// polling is a read that agents repeat. Their requests are spread evenly over the period.
type polling struct {
	pace writePace
	// request returns an agent's entry in the profile.
	request func(agent) fields
	// contentType is that of the profile, or "" for protobuf.
	contentType string
	period      time.Duration
	// single is set if only one agent reads.
	single bool
	// passed is set if weir has to pass the read through.
	passed bool
	// shared is set if weir passes the read through only when its probe is late.
	shared bool
	// small is set if weir may send the read to the apiserver, as it does when it cannot tell that an agent is of the fleet.
	small bool
	goals []goal
}

type fields = map[string]any

func podRequest(kind string, request fields) fields {
	request["version"], request["resource"] = "v1", "pods"
	return fields{"shares": 1, kind: request}
}

func ownPod(a agent) fields {
	return podRequest("quorumGet", fields{"namespace": "default", "name": a.pod})
}

func wholeLists(p writePace) polling {
	request := func(agent) fields { return podRequest("quorumList", fields{}) }
	return polling{pace: p, request: request, period: 4 * time.Second, single: true, goals: []goal{cpuAtMost(10)}}
}

func tables(g goal) polling {
	p := wholeLists(quiet)
	p.contentType = "table"
	p.goals = []goal{g}
	return p
}

func nodeLists(p writePace, kind string, requests goal) polling {
	request := func(a agent) fields { return podRequest(kind, fields{"fieldSelector": "spec.nodeName=" + a.node}) }
	return polling{pace: p, request: request, period: 10 * time.Second, small: kind == "quorumList", goals: []goal{cpuAtMost(10), requests}}
}

// sharedGets are 300 gets a second at the default size, which kubelets send at 100 pod starts a second.
var sharedGets = polling{pace: starting, request: ownPod, period: offloadNodes * time.Second / 300, shared: true, goals: []goal{cpuAtMost(5)}}

var passedGets = polling{pace: quiet, request: ownPod, period: 2 * time.Second, passed: true, goals: []goal{cpuNearDirect}}

// agentClients returns a client for each agent.
func agentClients(s *side, agents []agent) clientPool {
	pool := make(clientPool, len(agents))
	for n, a := range agents {
		pool[n] = newClient(s.endpoint(), a.token)
	}
	return pool
}

// turns returns the sides that are measured together. Shared gets to both sides at once would take both cores.
// weir goes first, while its warm-up still holds.
func (p polling) turns() [][]int {
	if p.shared {
		return [][]int{{1}, {0}}
	}
	return [][]int{{0, 1}}
}

// round returns a phase in which each agent reads once. Requests and connections take turns, so each agent sends its own.
func (p polling) round(agents []agent) fields {
	var requests []fields
	for _, a := range agents {
		requests = append(requests, p.request(a))
	}
	return fields{"total": len(agents), "conns": len(agents), "client": 64, "contentType": cmp.Or(p.contentType, "protobuf"), "requests": requests}
}

// startProfile runs all phases but the last, which is then ready to be measured.
func (b *offloadTestbed) startProfile(ctx context.Context, s *side, agents []agent, phases ...fields) (*benchrun.Run, error) {
	var tokens []byte
	for _, a := range agents {
		tokens = fmt.Appendln(tokens, a.token)
	}
	profile, err := json.Marshal(fields{"version": 1, "specs": phases})
	profileFile, tokenFile := filepath.Join(b.Dir, "profile.json"), filepath.Join(b.Dir, "agent-tokens")
	if err := errors.Join(err, os.WriteFile(profileFile, profile, 0o600), os.WriteFile(tokenFile, tokens, 0o600)); err != nil {
		return nil, err
	}
	run, err := b.startGenerator(ctx, s, "run", profileFile, "--tokens", tokenFile)
	if err != nil {
		return nil, err
	}
	err = run.Prepare()
	for n := 1; n < len(phases) && err == nil; n++ {
		err = cmp.Or(run.Measure(), sleep(ctx, time.Second), run.Prepare())
	}
	return run, err
}

func lastRow(run *benchrun.Run) (benchrun.Row, error) {
	report := run.Finish()
	if err := report.Err(); err != nil {
		return benchrun.Row{}, err
	}
	return report.Rows[len(report.Rows)-1], nil
}

// warmUp reads through weir until it knows the agents and its mirror serves. If it never does, the row is void.
func (p polling) warmUp(ctx context.Context, b *offloadTestbed, agents []agent) error {
	if p.shared {
		// weir authenticates no token for a get.
		p = nodeLists(p.pace, "staleList", goal{})
	}
	for n := 1; n <= warmUpRounds && !p.passed; n++ {
		run, err := b.startProfile(ctx, b.proxied, agents, p.round(agents))
		if err != nil {
			return err
		}
		row, err := lastRow(run)
		if err != nil || n >= introductions && answersOf(row).mirrorShare() == 1 {
			return err
		}
		if err := sleep(ctx, time.Second); err != nil {
			return err
		}
	}
	return nil
}

// measure sends the same requests to both sides.
func (p polling) measure(b *offloadTestbed, ctx context.Context, title string) error {
	ctx, stopGenerators := context.WithCancel(ctx)
	defer stopGenerators()
	agents := b.agents
	if p.single {
		agents = agents[:1]
	}
	window, interval := b.window(workloadWindow), p.period/time.Duration(len(agents))
	measured := p.round(agents)
	measured["rate"], measured["total"], measured["client"] = 1/interval.Seconds(), math.Ceil(window.Seconds()/interval.Seconds()), 4_096
	var runs [2]*benchrun.Run
	load := func(sides []int) error {
		var group errgroup.Group
		group.Go(func() error { return sleep(ctx, window) })
		for _, side := range sides {
			// Two large responses at the same moment would compete for the cores and their caches.
			group.Go(func() error { return cmp.Or(sleep(ctx, time.Duration(side)*interval/2), runs[side].Measure()) })
		}
		return group.Wait()
	}
	return b.withPace(ctx, p.pace, func() (err error) {
		if err := p.warmUp(ctx, b, agents); err != nil {
			return err
		}
		for n, s := range b.sides() {
			if runs[n], err = b.startProfile(ctx, s, agents, p.round(agents), measured); err != nil {
				return err
			}
		}
		costs := make([]cost, len(runs))
		for _, sides := range p.turns() {
			turn, err := b.measureSides(ctx, b.sides()[sides[0]:][:len(sides)], func() error { return load(sides) })
			if err != nil {
				return err
			}
			copy(costs[sides[0]:], turn)
		}
		direct, errDirect := lastRow(runs[0])
		proxied, errProxied := lastRow(runs[1])
		if err := errors.Join(errDirect, errProxied); err != nil {
			return err
		}
		b.report.addWorkload(p.judged(offloadRow{title: title, direct: costs[0], proxied: costs[1], goals: p.goals}, direct, proxied, window))
		b.report.noteGenerator(title, direct, proxied)
		return nil
	})
}

// maxProofWait is the longest that weir holds back a consistent read.
const maxProofWait = 3 * time.Second

// judged completes a row with the generator's results.
func (p polling) judged(row offloadRow, direct, proxied benchrun.Row, window time.Duration) offloadRow {
	row.void = errors.Join(checkSources(answersOf(direct), answersOf(proxied), p.passed), checkCounted(row.direct, direct.Count))
	if p.small {
		row.void = errors.Join(checkSmallReads(answersOf(direct), answersOf(proxied)), checkCounted(row.direct, direct.Count))
		row.remark = answersOf(proxied).shareRemark()
	}
	if p.shared {
		row.void = errors.Join(answersOf(direct).check("direct", isDirect, 1), answersOf(proxied).check("weir", isMirror, minMirrorShare))
		row.remark = fmt.Sprintf("%.0f %% from a mirror; 99th percentile %.1f ms direct, %.1f ms with weir",
			100*answersOf(proxied).mirrorShare(), direct.Latency.P99, proxied.Latency.P99)
	}
	if row.direct.elapsed > window+window/4+maxProofWait {
		row.void = errors.Join(row.void, errors.New("the rate was not sustained"))
	}
	return row
}

// largeTable compares weir's own CPU time with the apiserver's.
func (b *offloadTestbed) largeTable(ctx context.Context, title string) error {
	if err := b.fill(ctx, "pods", scale(b.settings, tablePods), "--nodes", scale(b.settings, tableNodes)); err != nil {
		return err
	}
	title = fmt.Sprintf("%s: %s pods", title, thousands(scale(b.settings, tablePods)+len(b.agents)))
	return tables(weirCPUAtMost(20)).measure(b, ctx, title)
}

// idleAgents measures one watch of services for each agent, during which no service changes.
func (b *offloadTestbed) idleAgents(ctx context.Context, title string) error {
	watching, stop := context.WithCancel(ctx)
	defer stop()
	answers := []*samples{newSamples(), newSamples()}
	for n, s := range b.sides() {
		pool := agentClients(s, b.agents)
		defer pool.close()
		if err := inParallel(len(pool), 16, func(i int) error { return holdWatch(watching, pool[i], "", answers[n]) }); err != nil {
			return err
		}
	}
	return b.withPace(ctx, quiet, func() error {
		if err := sleep(ctx, b.window(5*time.Second)); err != nil {
			return err
		}
		costs, err := b.measureSides(ctx, b.sides(), func() error { return sleep(ctx, b.window(workloadWindow)) })
		if err != nil {
			return err
		}
		b.report.addWorkload(offloadRow{
			title: title, direct: costs[0], proxied: costs[1],
			goals: []goal{requestsPerToken(len(b.agents))}, void: checkSources(answers[0], answers[1], false),
		})
		return nil
	})
}

// holdWatch opens a watch of services that outlasts any measurement. If it ends before ctx does, answers gets a failure.
func holdWatch(ctx context.Context, c *client.Client, query string, answers *samples) error {
	response, err := openWatch(ctx, c, "/api/v1/services?watch=1&resourceVersion=0&allowWatchBookmarks=true&timeoutSeconds=3600"+query, nil, nil)
	if err != nil {
		return err
	}
	answers.record(time.Now(), response.Header, nil)
	go func() {
		if response.hold(); ctx.Err() == nil {
			answers.record(time.Now(), nil, errors.New("the server ended the watch"))
		}
	}()
	return nil
}
