// Package groups tests weir with resources whose definition changes, or that have their own server or etcd.
package groups

import (
	"context"
	"fmt"
	"os"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// shared is the control plane of all tests. ConfigMaps have a separate etcd, and its weir mirrors on demand.
var shared *cluster.Cluster

func TestMain(m *testing.M) {
	modes.SetParallelism(8)
	// The tests check the proofs of a few objects, whose revisions come from another etcd or server.
	cluster.DisableDirectReads()
	os.Exit(cluster.Run(m, start))
}

func start(ctx context.Context) (*cluster.Cluster, error) {
	var err error
	shared, err = cluster.Start(ctx, cluster.Options{
		SeparateEtcd: "/configmaps", SingleAPIServer: !modes.IsLong(), Unseeded: true, Plain: modes.IsPlain(),
		Flags:     []string{"--runtime-config", "lifecycle.k8s.io/v1alpha1=true", "--feature-gates", "EvictionRequestAPI=true"},
		Arguments: []string{cluster.AccessLogFlag},
	})
	return shared, err
}

// clientPair holds clients for upstream and for weir.
type clientPair struct{ upstream, weir *client.Client }

// connect repeats only slow reviews, because the tests keep mirrors from loading and from being proved.
func connect(weir *cluster.Weir) *client.Client {
	return client.New(weir.Endpoint(0), cluster.AdminToken, "groups").WithRepeats(client.SlowReview)
}

func newClientPair(t *testing.T) clientPair {
	p := clientPair{shared.Upstream(cluster.AdminToken, "groups"), connect(shared.Weir)}
	t.Cleanup(p.upstream.Close)
	t.Cleanup(p.weir.Close)
	return p
}

// startOwnWeir starts another weir, for a test that depends on the cluster's state at its start.
func startOwnWeir(t *testing.T, name string, mirrors ...string) *client.Client {
	t.Helper()
	own, err := shared.StartTopology(t.Context(), name, cluster.Topology{}, mirrors)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(own.Kill)
	weir := connect(own)
	t.Cleanup(weir.Close)
	return weir
}

// isMirrored reports whether a mirror served the response. It is always true in plain mode.
func isMirrored(response client.Response) bool {
	return shared.Weir.Plain || client.FromMirror(response.Header)
}

// awaitMirrored starts a mirror with a watch and waits until it serves a list.
func (p clientPair) awaitMirrored(t *testing.T, path string) {
	t.Helper()
	wait.Eventually(t, path+" is mirrored", waitTimeout, func() error {
		if stream, err := p.weir.Watch(t.Context(), path+"?watch=1&resourceVersion=0"); err == nil {
			stream.Close()
		}
		response, err := getWithTimeout(t, p.weir, path+"?resourceVersion=0")
		if err == nil && !isMirrored(response) {
			err = fmt.Errorf("%d by %q", response.Status, response.Header.Get(client.AnsweredByHeader))
		}
		return err
	})
}
