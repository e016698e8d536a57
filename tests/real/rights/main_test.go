// Package rights checks that weir gives each client exactly the data that kube-apiserver would. It compares
// weir with apiservers that use the Node and RBAC authorizers and a test-controlled webhook, for a fixed
// matrix of callers and requests and for random callers with random permissions.
package rights

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// plane is the control plane of this run.
var plane *cluster.Cluster

// mirroredResources are the resources that weir mirrors. Requests for services are forwarded.
var mirroredResources = []string{
	"pods", "configmaps", "secrets", "nodes", "gauges.metering.weir.test", "depots.metering.weir.test",
}

// authorization puts the webhook first, so that it can deny what the others allow. Caching is disabled, so
// rule changes apply immediately.
const authorization = `apiVersion: apiserver.config.k8s.io/v1
kind: AuthorizationConfiguration
authorizers:
- type: Webhook
  name: suite
  webhook:
    authorizedTTL: 1m
    cacheAuthorizedRequests: false
    unauthorizedTTL: 1m
    cacheUnauthorizedRequests: false
    timeout: 10s
    subjectAccessReviewVersion: v1
    matchConditionSubjectAccessReviewVersion: v1
    failurePolicy: NoOpinion
    connectionInfo: {type: KubeConfigFile, kubeConfigFile: %q}
- {type: Node, name: node}
- {type: RBAC, name: rbac}
`

func TestMain(m *testing.M) {
	modes.SetParallelism(12)
	// The apiserver authorizes a direct read itself, which would hide a wrong decision of weir.
	cluster.DisableDirectReads()
	os.Exit(run(m))
}

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "weir-rights-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	return cluster.Run(m, func(ctx context.Context) (*cluster.Cluster, error) { return start(ctx, dir) })
}

func start(ctx context.Context, dir string) (*cluster.Cluster, error) {
	kubeconfig := filepath.Join(dir, "webhook.kubeconfig")
	if err := os.WriteFile(kubeconfig, []byte(authzWebhook.kubeconfig()), 0o600); err != nil {
		return nil, err
	}
	var err error
	plane, err = cluster.Start(ctx, cluster.Options{
		Mirrors: mirroredResources, SingleAPIServer: !modes.IsLong(), Plain: modes.IsPlain(), Users: tokens(),
		Authorization: fmt.Sprintf(authorization, kubeconfig), Arguments: []string{cluster.AccessLogFlag},
	})
	return plane, err
}

// upstreamClient returns a client that bypasses weir.
func upstreamClient(t testing.TB, token string) *client.Client {
	c := plane.Upstream(token, "rights-direct/"+t.Name())
	t.Cleanup(c.Close)
	return c
}

// clientPerAPIServer returns one client per apiserver. Each apiserver has its own RBAC and token caches.
func clientPerAPIServer(t testing.TB, token string) []*client.Client {
	var all []*client.Client
	for _, instance := range plane.Instances {
		c := client.New(instance.Direct(), token, "rights-each/"+t.Name())
		t.Cleanup(c.Close)
		all = append(all, c)
	}
	return all
}

// allGet returns an attempt that succeeds once every client gets the status for the path.
func allGet(all []*client.Client, path string, status int) func() error {
	return func() error {
		for _, c := range all {
			response, err := c.Send(context.Background(), client.Request{Path: path})
			if err != nil {
				return err
			}
			if response.Status != status {
				return fmt.Errorf("%s: %d, not %d", c.Endpoint.Name, response.Status, status)
			}
		}
		return nil
	}
}

// weirClient is a client of weir.
func weirClient(t testing.TB, token string) *client.Client {
	c := client.New(plane.Weir.Endpoint(0), token, "rights-through/"+t.Name()).WithRepeats()
	t.Cleanup(c.Close)
	return c
}
