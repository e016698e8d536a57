// Package network runs each of weir's processes in a network namespace, and damages the links between them.
package network

import (
	"context"
	"fmt"
	"net"
	"os"
	"testing"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/hosts"
)

var (
	plane    *cluster.Cluster
	auditLog *audit.Log
)

func TestMain(m *testing.M) {
	if err := hosts.BecomeRouter(); err != nil {
		fmt.Fprintln(os.Stderr, "cannot set up a network namespace, which needs root, iproute2 and nftables:", err)
		os.Exit(1)
	}
	// Only the second proxy keeps local replicas.
	os.Unsetenv("WEIR_LOCAL_REPLICAS")
	// The faults are to hit the proofs of the consistent lists, which are small.
	cluster.DisableDirectReads()
	os.Exit(cluster.Run(m, startPlane))
}

func startPlane(ctx context.Context) (*cluster.Cluster, error) {
	options := cluster.Options{
		NoWeir: true, SingleAPIServer: true, Unseeded: true,
		Flags:     []string{"--bind-address", "0.0.0.0", "--advertise-address", router.Address},
		Addresses: []net.IP{net.ParseIP(router.Address)},
		Arguments: []string{cluster.AccessLogFlag},
	}
	for _, name := range hostNames {
		options.Addresses = append(options.Addresses, net.ParseIP(addressOf(name)))
	}
	var err error
	if plane, err = cluster.Start(ctx, options); err != nil {
		return nil, err
	}
	auditLog = audit.NewLog(plane.A)
	return plane, createObjects(ctx)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
