// The install guide and the routing guide, with the blocks that need a kubelet.

package nodes

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/manual"
)

const (
	installGuide = "docs/guides/install.md"
	upgradeGuide = "docs/guides/upgrades.md"
	routingGuide = "docs/guides/pods.md"
	directGuide  = "docs/guides/direct-clients.md"
)

// TestGuides leaves out the blocks that need Docker or the cluster's CA key. The package guides runs the latter.
func TestGuides(t *testing.T) {
	removeAtEnd(t)
	logWeirOnFailure(t)
	follow(t, installGuide, "helm install")
	assertContains(t, follow(t, installGuide, "weir doctor"), "No check failed.")
	awaitWebhook(t)

	startReader(t)
	awaitReader(t, "")
	follow(t, routingGuide, "weir.dev/route=preferred")
	awaitReader(t, "mirror")
	follow(t, directGuide, "weir.dev/route-")
	awaitReader(t, "")
	follow(t, routingGuide, "kubeconfig.namespaces")
	follow(t, routingGuide, "patch deployment/reader")
	awaitReader(t, "mirror")

	for _, change := range []struct{ page, fragment string }{
		{installGuide, "mirror="},
		{installGuide, "topology=sharded"},
		{installGuide, "rollout status deployment/weir-proxy"},
		{upgradeGuide, "--reset-then-reuse-values"},
	} {
		follow(t, change.page, change.fragment)
		awaitSettled(t)
		sh(t, "kubectl --namespace shop rollout restart deployment/reader")
		awaitReader(t, "mirror")
	}
	follow(t, installGuide, "helm uninstall")
}

// follow runs the page's only shell block that contains the fragment.
func follow(t *testing.T, page, fragment string) string {
	t.Helper()
	return sh(t, block(t, page, fragment))
}

func block(t *testing.T, page, fragment string) string {
	t.Helper()
	blocks, err := manual.Blocks(page)
	check(t, err)
	blocks = slices.DeleteFunc(blocks, func(block manual.Block) bool { return !strings.Contains(block.Script, fragment) })
	if len(blocks) != 1 {
		t.Fatalf("%s has %d blocks with %q", page, len(blocks), fragment)
	}
	return blocks[0].Script
}

// startReader creates the routing guide's example workload.
func startReader(t *testing.T) {
	t.Helper()
	t.Cleanup(func() { sh(t, "kubectl delete namespace shop --ignore-not-found") })
	follow(t, routingGuide, "create deployment reader")
}

// awaitReader runs the guide's check once the newest pod has a response. An empty source means the apiserver.
func awaitReader(t *testing.T, source string) {
	t.Helper()
	sh(t, "kubectl --namespace shop rollout status deployment/reader")
	await(t, "the reader's response", func() error {
		if pods := podsOf(t, "shop"); len(pods) != 1 {
			return fmt.Errorf("it has %d pods", len(pods))
		}
		if out, _ := shell.Run("kubectl --namespace shop logs deployment/reader"); !strings.Contains(out, "200 OK") {
			return fmt.Errorf("its log is:\n%s", out)
		}
		return nil
	})
	out, _ := shell.Run(block(t, routingGuide, "grep Weir-Answered-By"))
	assertContains(t, out, "successfully rolled out")
	if _, header, _ := strings.Cut(out, "Weir-Answered-By: "); !strings.HasPrefix(header, source) || source == "" && header != "" {
		t.Fatalf("want the source %q:\n%s", source, out)
	}
}

func TestTheBenchmarkRunsAsAJob(t *testing.T) {
	t.Cleanup(func() {
		sh(t, "kubectl delete namespace/benchmark clusterrolebinding/benchmark; weir bench clean --i-own-this-cluster")
	})
	script := block(t, "docs/guides/benchmarking.md", "kind: Job")
	small := strings.NewReplacer("IMAGE", weirImage, "--nodes=100", "--nodes=1, --duration=1s", "p99<1s", "p99<60s", `cpu: "1"`, "cpu: 10m")
	assertContains(t, sh(t, small.Replace(script)), "the load cost the apiserver", "fleet of 1 nodes, restart")
}
