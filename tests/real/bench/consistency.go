// The consistency subcommand: reads that weir must prove fresh, compared with the apiserver's own.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

const (
	serviceCount = 10
	secretCount  = 1_000
	// configMapNamespaces leaves 500 of 100,000 config maps in each, few enough for a proof by comparison.
	configMapNamespaces = 200
	// kubeletNamespaces hold the secrets, and the config maps that kubelets read.
	kubeletNamespaces = 50
	// unmirrored is written to advance the cluster's revision while the mirrored resources are quiet.
	unmirrored = "leases"
)

// runConsistency gives each of the two benchmarks a cluster of its own.
func runConsistency(ctx context.Context, s settings) error {
	var errLists, errWatchLists error
	if len(s.listCases()) > 0 {
		errLists = withMirrors(ctx, s, s.objects, (*testbed).measureLists)
	}
	if s.parts.MatchString("kubelets") {
		cluster.UseDirectReads()
		errWatchLists = withMirrors(ctx, s, s.mountable, (*testbed).measureWatchLists)
	}
	return errors.Join(errLists, errWatchLists)
}

// withMirrors runs a benchmark against a weir that mirrors three collections of different sizes.
func withMirrors(ctx context.Context, s settings, configMaps int, benchmark func(*testbed, context.Context, *cluster.Weir) error) error {
	options := cluster.Options{SingleAPIServer: s.apiservers == 1, AuditRules: `{"level":"Metadata","verbs":["get","list","watch"]}`}
	return withTestbed(ctx, s, options, func(b *testbed, ctx context.Context) error {
		err := errors.Join(b.fillTo(ctx, "services", serviceCount, 1), b.fillTo(ctx, "secrets", secretCount, kubeletNamespaces),
			b.fillTo(ctx, "configmaps", configMaps, configMapNamespaces), b.fill(ctx, unmirrored, 50, "--size", 0, "--namespaces", 1))
		if err != nil {
			return err
		}
		weir, err := b.StartMeasuredTopology(ctx, s.topology, []string{"services", "secrets", "configmaps"})
		if err != nil {
			return err
		}
		defer weir.Kill()
		fmt.Fprintf(b.out, "\n%s; weir is %s.\n", machine(), cluster.WeirBinary())
		return benchmark(b, ctx, weir)
	})
}

// fillTo adds the smallest objects that the generator makes, until the collection has the given size.
func (b *testbed) fillTo(ctx context.Context, resource string, size, namespaces int) error {
	existing, err := b.list(ctx, resource)
	if err != nil {
		return err
	}
	return b.fill(ctx, resource, max(1, size-len(existing)), "--size", 0, "--namespaces", namespaces)
}

func (b *testbed) list(ctx context.Context, resource string) ([]client.Object, error) {
	admin := newClient(b.A.Direct(), cluster.AdminToken)
	defer admin.Close()
	response, err := admin.Send(ctx, client.Request{Path: "/api/v1/" + resource})
	if err != nil {
		return nil, err
	}
	var list struct{ Items []client.Object }
	err = json.Unmarshal(response.Body, &list)
	return list.Items, err
}

// clientPool is a set of clients with a connection each, used round-robin.
type clientPool []*client.Client

// newPool spreads clients over weir's endpoints, or over the apiservers if direct is set.
func (b *testbed) newPool(weir *cluster.Weir, direct bool, userAgent string, size int) clientPool {
	pool := make(clientPool, size)
	for n := range pool {
		endpoint := weir.Endpoint(n)
		if direct {
			endpoint = b.Instances[n%len(b.Instances)].Direct()
		}
		pool[n] = client.New(endpoint, cluster.ReaderToken, userAgent)
	}
	return pool
}

func (p clientPool) pick(n int) *client.Client { return p[n%len(p)] }

func (p clientPool) close() {
	for _, c := range p {
		c.Close()
	}
}
