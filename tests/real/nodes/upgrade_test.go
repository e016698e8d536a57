// Upgrades under running routed pods, from a released chart and binary.

package nodes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"weir.dev/tests/real/wait"
)

const (
	// routingCommit is the first release that routes pods.
	routingCommit = "87495e91"
	routingChart  = "tests/real/deploy/testdata/chart-" + routingCommit + ".tgz"
	// releasedBinaryEnv names a binary of routingCommit, by its absolute path.
	releasedBinaryEnv = "WEIR_RELEASED_BIN"
)

// buildCommit builds the commit $1 as the file $2. A shared target directory would lose the binary under test.
const buildCommit = `
	source=$(mktemp -d)
	trap 'rm -rf "$source"' EXIT
	git archive "$1" | tar -xC "$source"
	cd "$source"
	cargo build --quiet --locked --package weir-cli --target-dir target
	install -D target/debug/weir "$2.$$"
	mv "$2.$$" "$2"`

// provideReleasedBinary sets releasedBinaryEnv if it is empty. It cannot run in the cluster's network, which has no route out.
func provideReleasedBinary() error {
	if os.Getenv(releasedBinaryEnv) != "" {
		return nil
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	binary := filepath.Join(cache, "weir-released", routingCommit, "weir")
	if _, err := os.Stat(binary); err != nil {
		build := exec.Command("bash", "-euo", "pipefail", "-c", buildCommit, "bash", routingCommit, binary)
		build.Dir = checkout
		if out, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("cannot build the commit %s; fetch it, or name its binary in %s: %w\n%s", routingCommit, releasedBinaryEnv, err, out)
		}
	}
	return os.Setenv(releasedBinaryEnv, binary)
}

func TestUpgradesKeepRoutedPodsOnWeir(t *testing.T) {
	for _, r := range []release{single, sharded} {
		t.Run(r.topology, func(t *testing.T) {
			// With another port, only routing gives required pods their port 443.
			r.values += " --set service.port=6443 --set-string image.tag=" + routingCommit
			r.install(t, checkout+"/"+routingChart+" "+longLoadGrace)
			logWeirOnFailure(t)
			awaitWebhook(t)
			preferred := workload{name: "preferred", namespaceLabel: "preferred"}.served(t)
			required := workload{name: "required", namespaceLabel: "required"}.served(t)

			// Each upgrade replaces weir's pods, so the clients connect anew with their old addresses and CAs.
			for _, change := range []string{"image.tag=local", "routing.enabled=false"} {
				t.Log(change)
				wait.Sleep(t.Context(), shortWatch)
				sh(t, "helm upgrade weir deploy/chart --namespace weir --reset-then-reuse-values --set "+change)
				awaitSettled(t)
				for _, a := range []*agents{preferred, required} {
					a.assertReads(t, resumeFromMirror)
					a.forget(t)
				}
			}
			workload{name: "late", namespaceLabel: "preferred"}.start(t).assertDirect(t)

			follow(t, "docs/guides/runbook.md", "--replicas 0")
			awaitSettled(t)
			preferred.assertReads(t, resumeAtAPIServer, resumeFromMirror)
		})
	}
}
