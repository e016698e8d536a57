package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"weir.dev/tests/real/audit"
	"weir.dev/tests/real/client"
)

// storm is what all informers read, and the options of the weir that they come to.
type storm struct{ title, kind, words, options string }

// seen is what the apiserver saw of a weir from its start to the end of a storm.
type seen struct{ lists, watches, proofs, reviews int }

// filling is in the query of a list that fills a mirror; proofs have other limits.
var filling = regexp.MustCompile(`\blimit=500\b`)

func stormToken(n int) string { return fmt.Sprint("storm-", n) }

// stormCallers are an identity for each informer.
func stormCallers() []string {
	callers := make([]string, manyNodes)
	for n := range callers {
		callers[n] = fmt.Sprintf(`%[1]s,%[1]s,%[1]s,"informers"`, stormToken(n))
	}
	return callers
}

func (p *plane) tokensFile() string { return filepath.Join(p.Dir, "storm.tokens") }

func (p *plane) storms(ctx context.Context) error {
	var tokens []byte
	for n := range manyNodes {
		tokens = fmt.Appendln(tokens, stormToken(n))
	}
	err := errors.Join(os.WriteFile(p.tokensFile(), tokens, 0o600),
		p.Kubectl(ctx, p.upstream.kubeconfig, "create", "clusterrolebinding", "informers", "--clusterrole=system:node", "--group=informers").Run(),
		p.at(ctx, p.upstream, "fill --kind services --count 200 --size 1000"))
	if err != nil {
		return err
	}
	return errors.Join(
		p.storm(ctx, storm{"200 services", "services", "", ""}),
		p.storm(ctx, storm{"the pods of a node", "pods", "--by-node", ""}),
		// No pod is written meanwhile, and a large quiet kind takes longer to prove than weir waits by default.
		p.storm(ctx, storm{"the same with --proof-limit 3s", "pods", "--by-node", "--proof-limit 3s"}))
}

// storm sends all informers to a weir that has just started, and then to a server that only sends the same bytes.
func (p *plane) storm(ctx context.Context, s storm) error {
	began := time.Now()
	reviews, err := p.A.Reviews(ctx)
	if err != nil {
		return err
	}
	weir, err := p.StartMeasured(ctx, "weir", []string{s.kind}, strings.Fields(s.options)...)
	if err != nil {
		return err
	}
	defer weir.Kill()
	took, err := p.timeToSync(ctx, weir.Endpoint(0), s)
	if err != nil {
		return err
	}
	saw, errSeen := p.seenSince(ctx, began, s.kind)
	pure, errPure := p.pureTransfer(ctx, weir.Endpoint(0), s)
	if err := errors.Join(errSeen, errPure); err != nil {
		return err
	}
	fmt.Printf("| storm of 5,000 identities, %s | in sync after %.1f s, %.1fx the transfer's %.1f s; upstream saw %d lists, %d watches, %d proofs, %d reviews | 3x; 1 list | %s |\n",
		s.title, took, took/pure, pure, saw.lists, saw.watches, saw.proofs, saw.reviews-reviews, verdict(took <= 3*pure && saw.lists == 1, false))
	return nil
}

// timeToSync is the seconds until the last informer is in sync.
func (p *plane) timeToSync(ctx context.Context, endpoint client.Endpoint, s storm) (float64, error) {
	target, err := p.server("stormed", endpoint)
	if err != nil {
		return 0, err
	}
	words := fmt.Sprintf("storm --clients %d --kind %s %s", manyNodes, s.kind, s.words)
	said, err := p.report(ctx, words, "--kubeconfig", target.kubeconfig, "--tokens", p.tokensFile())
	if err != nil {
		return 0, err
	}
	return said.Rows[0].Seconds, nil
}

// pureTransfer is that time at a recording of the endpoint, which a first storm makes.
func (p *plane) pureTransfer(ctx context.Context, endpoint client.Endpoint, s storm) (float64, error) {
	recording, end, err := p.record(endpoint)
	if err != nil {
		return 0, err
	}
	defer end()
	if _, err := p.timeToSync(ctx, recording, s); err != nil {
		return 0, err
	}
	return p.timeToSync(ctx, recording, s)
}

// seenSince counts the requests about a kind; reviews are those since the apiserver's start.
func (p *plane) seenSince(ctx context.Context, since time.Time, kind string) (saw seen, err error) {
	entries, err := audit.NewLog(p.A).Requests(audit.Filter{Since: since, Resource: kind})
	if err != nil {
		return saw, err
	}
	for _, e := range entries {
		switch {
		case strings.Contains(e.URI, "continue="): // the same list
		case e.Source() == audit.Client || filling.MatchString(e.URI): // passed on, or to fill the mirror
			saw.lists++
		case e.Verb == "watch":
			saw.watches++
		default:
			saw.proofs++
		}
	}
	saw.reviews, err = p.A.Reviews(ctx)
	return saw, err
}
