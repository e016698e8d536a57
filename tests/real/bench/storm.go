// Informer storms: thousands of clients start a WatchList at once.

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// stormUsers returns lines for the apiserver's token file, one identity per informer.
func stormUsers() []string {
	users := make([]string, manyNodes)
	for n := range users {
		users[n] = fmt.Sprintf(`storm-%[1]d,storm-%[1]d,storm-%[1]d,"informers"`, n)
	}
	return users
}

func (b *testbed) tokensFile() string { return filepath.Join(b.Dir, "storm.tokens") }

func (b *testbed) storms(ctx context.Context, results table) error {
	var tokens []byte
	for n := range manyNodes {
		tokens = fmt.Appendf(tokens, "storm-%d\n", n)
	}
	kubeconfig, err := b.WriteKubeconfig("storm-admin", b.A.Direct(), cluster.AdminToken)
	err = errors.Join(err, os.WriteFile(b.tokensFile(), tokens, 0o600),
		b.Kubectl(ctx, kubeconfig, "create", "clusterrolebinding", "informers", "--clusterrole=system:node", "--group=informers").Run(),
		b.fill(ctx, "services", 200, "--size", 1_000))
	if err != nil {
		return err
	}
	return errors.Join(b.storm(ctx, results, "200 services", "services", ""), b.storm(ctx, results, "the pods of a node", "pods", "--by-node"))
}

// storm runs against a weir that has just loaded its mirror, and then against a server that only replays the
// same bytes.
func (b *testbed) storm(ctx context.Context, results table, title, resource, flags string) error {
	weir, err := b.StartMeasured(ctx, "weir", []string{resource})
	if err != nil {
		return err
	}
	defer weir.Kill()
	replay, stopReplay, err := b.startReplay(weir.Endpoint(0))
	if err != nil {
		return err
	}
	defer stopReplay()
	clients := scale(b.settings, manyNodes)
	scenario := fmt.Sprintf("storm --clients %d --kind %s %s", clients, resource, flags)
	reviewsBefore, errBefore := cluster.Reviews(ctx, b.A)
	figures, errStorm := b.stormFigures(ctx, weir.Endpoint(0), scenario)
	reviewsAfter, errAfter := cluster.Reviews(ctx, b.A)
	_, errRecord := b.stormFigures(ctx, replay, scenario)
	replayed, errReplay := b.stormFigures(ctx, replay, scenario)
	if err := errors.Join(errBefore, errStorm, errAfter, errRecord, errReplay); err != nil {
		return err
	}
	const synced = "all in sync after s"
	seconds, baseline := figures[synced], replayed[synced]
	lists, proofs := figures["upstream lists"], figures["upstream proofs"]
	if proofs == 0 || baseline == 0 {
		return fmt.Errorf("the report lacks the sync time or the audit log's counts: %v", figures)
	}
	results.add(fmt.Sprintf("storm of %s identities, %s", thousands(clients), title),
		fmt.Sprintf("in sync after %.1f s, %.1fx the transfer's %.1f s; upstream saw %g lists, %g watches, %g proofs, %d reviews",
			seconds, seconds/baseline, baseline, lists, figures["upstream watches"], proofs, reviewsAfter-reviewsBefore),
		"3x; no list once the mirror is filled", verdict(seconds <= 3*baseline && lists == 0))
	return nil
}

func (b *testbed) stormFigures(ctx context.Context, endpoint client.Endpoint, scenario string) (map[string]float64, error) {
	r, err := b.report(ctx, scenario, "--kubeconfig", server{name: "storm", endpoint: endpoint}, "--tokens", b.tokensFile(), "--audit-log", b.A.Audit)
	if err != nil {
		return nil, err
	}
	figures := map[string]float64{}
	for _, figure := range r.Rows[0].Figures {
		figures[figure.Name] = figure.Value
	}
	return figures, nil
}
