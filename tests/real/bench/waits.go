// The waits subcommand: how long an ordinary client waits, directly and through weir.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

const (
	waitsCommand = "make bench-waits"
	waitsPods    = 3_000
	waitsRounds  = 21
	// readGap exceeds the 100 ms for which the apiserver delays a read right after another, to ask etcd for its progress.
	readGap = 150 * time.Millisecond
	// loneGap, twice, exceeds the 10 s in which weir compares a large collection once.
	loneGap    = 5100 * time.Millisecond
	loneRounds = 7
	// One client sends so many lists a second, for so many seconds.
	floodRate    = 500
	floodSeconds = 10
	// unmirrored is written to advance the cluster's revision while the pods are quiet.
	unmirrored = "leases"
)

// waitRow is a write, a list, or the start of an informer.
type waitRow struct {
	title, verb, path string
	isLone            bool
}

func runWaits(ctx context.Context, s settings) error {
	return withTestbed(ctx, s, cluster.Options{SingleAPIServer: true, AuditRules: `{"level":"None"}`}, (*testbed).measureWaits)
}

func (b *testbed) measureWaits(ctx context.Context) error {
	err := errors.Join(b.fill(ctx, "pods", waitsPods, "--nodes", 100, "--namespaces", 100), b.fill(ctx, unmirrored, 50, "--size", 0, "--namespaces", 1))
	if err != nil {
		return err
	}
	pods, err := b.list(ctx, "pods")
	if err != nil {
		return err
	}
	weir, err := b.StartMeasuredTopology(ctx, b.topology, []string{"pods"})
	if err != nil {
		return err
	}
	defer weir.Kill()
	sides := clientPool{newClient(b.A.Direct(), cluster.AdminToken), newClient(weir.Endpoint(0), cluster.AdminToken)}
	defer sides.close()
	ofNamespace := func(n int) string { return "/api/v1/namespaces/" + pods[n%len(pods)].Metadata.Namespace + "/pods?" }
	var text strings.Builder
	out := io.MultiWriter(b.out, &text)
	fmt.Fprintf(out, "`%s` on %s; %s pods of 7 KB in 100 namespaces.\n", waitsCommand, currentConditions(), thousands(waitsPods))
	_, err = b.withWrites(ctx, unmirrored, func() error {
		table := newTable(out, "", "median wait in ms", "direct", "with weir", "weir's source")
		for _, row := range []waitRow{
			{"a write", "patch", "/api/v1/namespaces/kube-public", false},
			{"a list of a namespace's 30 pods", "list", ofNamespace(len(pods) / 2), false},
			{"a list of all pods with `limit=1`", "list", "/api/v1/pods?limit=1", false},
			{"an informer of those 30 pods starts", "watch", ofNamespace(len(pods) / 2), false},
			{"a list of all pods with `limit=500`, every 10 s", "list", "/api/v1/pods?limit=500", true},
			{"that list, three times a second", "list", "/api/v1/pods?limit=500", false},
			{"an informer of all pods starts", "watch", "/api/v1/pods?", false},
		} {
			if err := row.measure(ctx, sides, table); err != nil {
				return err
			}
		}
		return b.flood(ctx, out, sides[1], func() string { return ofNamespace(rand.Int()) + "limit=1" })
	})
	if err != nil || b.document == "" {
		return err
	}
	return publish(b.document, waitsCommand, text.String())
}

// measure sends the request to both sides in turn.
func (r waitRow) measure(ctx context.Context, sides clientPool, table table) error {
	waits := [2]*samples{newSamples(), newSamples()}
	rounds, gap := waitsRounds, readGap
	if r.isLone {
		rounds, gap = loneRounds, loneGap
	}
	for n := range 2 * rounds {
		if err := sleep(ctx, gap); err != nil {
			return err
		}
		start := time.Now()
		header, err := r.send(ctx, sides.pick(n), n)
		waits[n%2].record(start, header, err)
	}
	table.add(r.title, millis(waits[0].latency.p50()), millis(waits[1].latency.p50()), percentages(waits[1].sources))
	return errors.Join(waits[0].err(r.title), waits[1].err(r.title))
}

func (r waitRow) send(ctx context.Context, c *client.Client, n int) (http.Header, error) {
	switch r.verb {
	case "patch":
		response, err := c.Write(ctx, http.MethodPatch, r.path, fmt.Appendf(nil, `{"metadata":{"annotations":{"round":"%d"}}}`, n))
		return response.Header, err
	case "list":
		return get(ctx, c, r.path, nil)
	}
	response, err := openWatch(ctx, c, r.path+streamingQuery+"&timeoutSeconds=30", nil, nil)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	_, _, err = response.readInitial()
	return response.Header, err
}

// flood counts the requests that reach the apiserver while one client sends small lists beyond weir's budget.
func (b *testbed) flood(ctx context.Context, out io.Writer, through *client.Client, path func() string) error {
	const reads = `resource="(?:pods|\w*reviews)"`
	before, errBefore := b.A.RequestCount(ctx, reads)
	offsets := make([]time.Duration, floodRate*floodSeconds)
	for n := range offsets {
		offsets[n] = time.Duration(n) * time.Second / floodRate
	}
	answers := newSamples()
	err := sendOpenLoop(ctx, offsets, func(_ int, due time.Time) {
		header, err := get(ctx, through, path(), nil)
		answers.record(due, header, err)
	})
	after, errAfter := b.A.RequestCount(ctx, reads)
	fmt.Fprintf(out, "\nWhile one client sends %d small lists of random namespaces a second, the apiserver gets %d requests a second, and the median list takes %s ms.\n",
		floodRate, (after-before)/floodSeconds, millis(answers.latency.p50()))
	return errors.Join(errBefore, err, errAfter, answers.err("flood"))
}
