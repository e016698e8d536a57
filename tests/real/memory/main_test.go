// Package memory checks that each of weir's processes stays within its container.
package memory

import (
	"fmt"
	"os"
	"testing"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/hosts"
)

func TestMain(m *testing.M) {
	if err := setUpNetwork(); err != nil {
		fmt.Fprintln(os.Stderr, "cannot set up a network namespace, which needs root, iproute2 and nftables:", err)
		os.Exit(1)
	}
	os.Setenv("WEIR_LOCAL_REPLICAS", "all")
	// The tests measure the memory of reads from mirrors, which a direct read would bypass.
	cluster.DisableDirectReads()
	os.Exit(m.Run())
}

func setUpNetwork() error {
	if err := hosts.BecomeRouter(); err != nil {
		return err
	}
	// TCP's windows and buffers grow with the size of a segment, which is 64 KiB on loopback.
	_, err := hosts.Router.Shell("ip link set lo mtu 1500")
	return err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
