// The informer storm benchmark.

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"weir.dev/tests/real/client"
)

// storm describes what all informers read when they start at once.
type storm struct{ title, kind, words string }

func stormToken(n int) string { return fmt.Sprint("storm-", n) }

// stormCallers returns token file lines with one identity per informer.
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
	return errors.Join(p.storm(ctx, storm{"200 services", "services", ""}), p.storm(ctx, storm{"the pods of a node", "pods", "--by-node"}))
}

// storm runs all informers against a weir that has just loaded its mirror, and then against a server that
// only replays the same bytes. Access reviews are not audited, which would add to the apiserver's load.
func (p *plane) storm(ctx context.Context, s storm) error {
	weir, err := p.StartMeasured(ctx, "weir", []string{s.kind})
	if err != nil {
		return err
	}
	defer weir.Kill()
	before, errBefore := p.A.Reviews(ctx)
	saw, errStorm := p.rush(ctx, weir.Endpoint(0), s)
	after, errAfter := p.A.Reviews(ctx)
	pure, errPure := p.pureTransfer(ctx, weir.Endpoint(0), s)
	if err := errors.Join(errBefore, errStorm, errAfter, errPure); err != nil {
		return err
	}
	took, lists, proofs := saw[inSync], saw["upstream lists"], saw["upstream proofs"]
	if proofs == 0 {
		return errors.New("the audit log tells nothing of the storm")
	}
	fmt.Fprintf(p.out, "| storm of 5,000 identities, %s | in sync after %.1f s, %.1fx the transfer's %.1f s; upstream saw %g lists, %g watches, %g proofs, %d reviews | 3x; no list once the mirror is filled | %s |\n",
		s.title, took, took/pure, pure, lists, saw["upstream watches"], proofs, after-before, verdict(took <= 3*pure && lists == 0, false))
	return nil
}

// inSync names the figure for the seconds until the last informer has synced.
const inSync = "all in sync after s"

// rush runs one storm and returns its figures.
func (p *plane) rush(ctx context.Context, endpoint client.Endpoint, s storm) (map[string]float64, error) {
	target, err := p.server("stormed", endpoint)
	if err != nil {
		return nil, err
	}
	words := fmt.Sprintf("storm --clients %d --kind %s %s", manyNodes, s.kind, s.words)
	said, err := p.report(ctx, words, "--kubeconfig", target.kubeconfig, "--tokens", p.tokensFile(), "--audit-log", p.A.Audit)
	if err != nil {
		return nil, err
	}
	figures := map[string]float64{}
	for _, figure := range said.Rows[0].Figures {
		figures[figure.What] = figure.Value
	}
	return figures, nil
}

// pureTransfer returns the seconds to sync against a recording of the endpoint. A first storm fills the
// recording.
func (p *plane) pureTransfer(ctx context.Context, endpoint client.Endpoint, s storm) (float64, error) {
	recording, end, err := p.record(endpoint)
	if err != nil {
		return 0, err
	}
	defer end()
	if _, err := p.rush(ctx, recording, s); err != nil {
		return 0, err
	}
	figures, err := p.rush(ctx, recording, s)
	return figures[inSync], err
}
