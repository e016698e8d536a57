// Package released runs the binary of the last release beside the one under test.
package released

import (
	"context"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/manual"
)

const patience = time.Minute

var plane *cluster.Cluster

func TestMain(m *testing.M) {
	// Consistent lists must take a proof from the nodes, and so must a page at a revision that the proxy has yet to reach.
	cluster.DisableDirectReads()
	os.Exit(cluster.Run(m, func(ctx context.Context) (*cluster.Cluster, error) {
		checkout, err := manual.Checkout()
		if err == nil {
			err = cluster.ProvideReleasedBinary(checkout)
		}
		if err == nil {
			plane, err = cluster.Start(ctx, cluster.Options{NoWeir: true, SingleAPIServer: true, Unseeded: true})
		}
		return plane, err
	}))
}

func released() string { return os.Getenv(cluster.ReleasedBinaryEnv) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// The script for completion names every command with its flags.
func TestEveryReleasedFlagRemains(t *testing.T) {
	flagsOf := func(binary string) map[string]bool {
		script, err := exec.Command(binary, "completion", "bash").Output()
		check(t, err)
		flags := map[string]bool{}
		for _, command := range regexp.MustCompile(`(\w+)\)\s+opts="([^"]*)"`).FindAllStringSubmatch(string(script), -1) {
			for _, word := range regexp.MustCompile(`(?:^| )[-a-z0-9]+`).FindAllString(command[2], -1) {
				flags[command[1]+" "+strings.TrimSpace(word)] = true
			}
		}
		return flags
	}
	before, after := flagsOf(released()), flagsOf(cluster.WeirBinary())
	if len(before) < 100 {
		t.Fatalf("found only %v", before)
	}
	for flag := range before {
		if !after[flag] {
			t.Errorf("%s is gone", flag)
		}
	}
}
