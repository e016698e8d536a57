// Package localauth checks weir's local authorizer against kube-apiserver's Node and RBAC authorizers. Each test
// starts a weir of its own, so that the metrics show which of its requests were allowed locally.
package localauth

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// timeout bounds every wait for a condition.
const timeout = 90 * time.Second

// auditRules log the reviews of the idle test's users and nothing else, which keeps random requests cheap.
const auditRules = `{"level":"Metadata","userGroups":["system:serviceaccounts:idle"]},{"level":"Metadata","nonResourceURLs":["/version"]}`

// weirArguments let a test send many refused requests on one connection, and repeat slow passes.
var weirArguments = []string{"--client-limits", "off", "--goaway-chance", "0", cluster.AccessLogFlag}

var (
	// shared is the control plane of the tests that need no special one. Its authorizers are Node and RBAC.
	shared *cluster.Cluster
	// webhookKubeconfig is the path of the kubeconfig with which apiservers reach the webhooks.
	webhookKubeconfig string
)

func TestMain(m *testing.M) {
	modes.SetParallelism(24)
	// The apiserver authorizes a direct read itself, which would hide a wrong decision of weir.
	cluster.DisableDirectReads()
	os.Exit(run(m))
}

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "weir-localauth-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	webhooks := startWebhooks()
	defer webhooks.Close()
	webhookKubeconfig = filepath.Join(dir, "webhook.kubeconfig")
	return cluster.Run(m, func(ctx context.Context) (*cluster.Cluster, error) {
		if err := os.WriteFile(webhookKubeconfig, kubeconfigOf(webhooks), 0o600); err != nil {
			return nil, err
		}
		shared, err = cluster.Start(ctx, cluster.Options{
			SingleAPIServer: true, NoWeir: true, Unseeded: true, AuditRules: auditRules, Arguments: weirArguments,
			Flags: []string{
				"--authentication-token-webhook-config-file", webhookKubeconfig,
				"--authentication-token-webhook-version", "v1",
			},
		})
		return shared, err
	})
}

// startCluster starts a control plane for one test.
func startCluster(t *testing.T, options cluster.Options) *cluster.Cluster {
	t.Helper()
	options.SingleAPIServer, options.NoWeir, options.Unseeded = true, true, true
	options.AuditRules, options.Arguments = auditRules, weirArguments
	plane, err := cluster.Start(t.Context(), options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(plane.Close)
	return plane
}
