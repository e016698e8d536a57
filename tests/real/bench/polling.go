// The offload workloads of agents that repeat a read, or hold an idle watch.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/client"
)

const (
	tableMediaType = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"
	// warmUpRounds bounds the wait for a mirror that starts on demand.
	warmUpRounds = 10
)

// polling is a read that agents repeat. Their requests are spread evenly over the period.
type polling struct {
	pace writePace
	path func(agent) string
	// accept is the media type, or "" for protobuf. Every request accepts gzip.
	accept string
	period time.Duration
	// single is set if only one agent reads.
	single bool
	// passed is set if weir has to pass the read through.
	passed bool
	// shared is set if weir passes the read through only when its probe is late.
	shared bool
	goals  []goal
}

func wholeLists(p writePace) polling {
	path := func(agent) string { return "/api/v1/pods" }
	return polling{pace: p, path: path, period: 4 * time.Second, single: true, goals: []goal{cpuAtMost(10)}}
}

func tables(g goal) polling {
	p := wholeLists(quiet)
	p.accept = tableMediaType
	p.goals = []goal{g}
	return p
}

func nodeLists(p writePace, query string, requests goal) polling {
	path := func(a agent) string { return podsOfNode(a.node) + query }
	return polling{pace: p, path: path, period: 10 * time.Second, goals: []goal{cpuAtMost(10), requests}}
}

// sharedGets are 300 gets a second at the default size, which kubelets send at 100 pod starts a second.
var sharedGets = polling{pace: starting, path: agent.podPath, period: offloadNodes * time.Second / 300, shared: true, goals: []goal{cpuAtMost(5)}}

var passedGets = polling{pace: quiet, path: agent.podPath, period: 2 * time.Second, passed: true, goals: []goal{cpuNearDirect}}

func (p polling) header() http.Header { return withGzip(cmp.Or(p.accept, client.Protobuf)) }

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

// measure sends the same requests to both sides.
func (p polling) measure(b *offloadTestbed, ctx context.Context, title string) error {
	agents := b.agents
	if p.single {
		agents = agents[:1]
	}
	pools := []clientPool{agentClients(b.direct, agents), agentClients(b.proxied, agents)}
	defer pools[0].close()
	defer pools[1].close()
	window := b.window(workloadWindow)
	var schedule []time.Duration
	for offset := time.Duration(0); offset < window; offset += p.period / time.Duration(len(agents)) {
		schedule = append(schedule, offset)
	}
	answers := []*samples{newSamples(), newSamples()}
	load := func(sides []int) error {
		var group errgroup.Group
		group.Go(func() error { return sleep(ctx, window) })
		for _, side := range sides {
			pool := pools[side]
			group.Go(func() error {
				// Two large responses at the same moment would compete for the cores and their caches.
				if err := sleep(ctx, time.Duration(side)*p.period/time.Duration(2*len(agents))); err != nil {
					return err
				}
				return sendOpenLoop(ctx, schedule, func(n int, due time.Time) {
					header, err := get(ctx, pool[n%len(agents)], p.path(agents[n%len(agents)]), p.header())
					answers[side].record(due, header, err)
				})
			})
		}
		return group.Wait()
	}
	return b.withPace(ctx, p.pace, func() error {
		if p.shared {
			// weir authenticates no token for a get.
			if err := nodeLists(p.pace, "&resourceVersion=0", goal{}).warmUp(ctx, agents, pools[0], pools[1]); err != nil {
				return err
			}
		}
		if err := p.warmUp(ctx, agents, pools[0], pools[1]); err != nil {
			return err
		}
		costs := make([]cost, len(pools))
		for _, sides := range p.turns() {
			measured, err := b.measureSides(ctx, b.sides()[sides[0]:][:len(sides)], func() error { return load(sides) })
			if err != nil {
				return err
			}
			copy(costs[sides[0]:], measured)
		}
		row := offloadRow{title: title, direct: costs[0], proxied: costs[1], goals: p.goals}
		row.void = errors.Join(checkSources(answers[0], answers[1], p.passed), checkCounted(costs[0], len(schedule)))
		if p.shared {
			row.void = errors.Join(answers[0].check("direct", isDirect, 1), answers[1].check("weir", isMirror, minStartShare))
			row.remark = fmt.Sprintf("%.0f %% from a mirror; 99th percentile %s ms direct, %s ms with weir",
				100*answers[1].mirrorShare(), millis(answers[0].latency.p99()), millis(answers[1].latency.p99()))
		}
		if costs[0].elapsed > window+window/4+maxProofWait {
			row.void = errors.Join(row.void, errors.New("the rate was not sustained"))
		}
		if !p.passed {
			row.load = loadSize{float64(len(schedule)) / window.Minutes(), "reads a minute"}
		}
		b.report.addWorkload(row)
		return nil
	})
}

// maxProofWait is the longest that weir holds back a consistent read.
const maxProofWait = 3 * time.Second

// warmUp connects the clients, and reads through weir until it has seen each token twice and its mirror serves.
// Only in a third round does weir know the agents' user, and see that they are its fleet.
func (p polling) warmUp(ctx context.Context, agents []agent, direct, proxied clientPool) error {
	round := func(pool clientPool) (*samples, error) {
		answers := newSamples()
		return answers, inParallel(len(agents), 64, func(n int) error {
			header, err := get(ctx, pool[n], p.path(agents[n]), p.header())
			answers.record(time.Now(), header, err)
			return err
		})
	}
	if _, err := round(direct); err != nil {
		return err
	}
	for n := range warmUpRounds {
		answers, err := round(proxied)
		if err != nil || n > 0 && (p.passed || p.shared) || n > 1 && answers.mirrorShare() == 1 {
			return err
		}
		if err := sleep(ctx, time.Second); err != nil {
			return err
		}
	}
	// The row shows who answered instead, and is void.
	return nil
}

// largeTable compares weir's own CPU time with the apiserver's. The added pods are spread over the fleet's nodes.
func (b *offloadTestbed) largeTable(ctx context.Context, title string) error {
	if err := b.fillForFleet(ctx); err != nil {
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
	response, err := open(ctx, c, "/api/v1/services?watch=1&resourceVersion=0&allowWatchBookmarks=true&timeoutSeconds=3600"+query, nil)
	if err != nil {
		return err
	}
	answers.record(time.Now(), response.Header, nil)
	go func() {
		defer response.Body.Close()
		if _, _ = io.Copy(io.Discard, response.Body); ctx.Err() == nil {
			answers.record(time.Now(), nil, errors.New("the server ended the watch"))
		}
	}()
	return nil
}
