// Changes of the topology and of the number of shards, in which mirrors answer routed pods throughout.

package nodes

import (
	"slices"
	"strings"
	"testing"
	"time"
)

const upgrade = "helm upgrade weir deploy/chart --namespace weir --reuse-values "

func TestGrowingAndShrinking(t *testing.T) {
	single.install(t, "deploy/chart --set shard.count=2,shard.cpu=10m,shard.memory=512Mi,serve.drainSeconds=5,proxy.drainSeconds=5")
	awaitWebhook(t)
	fleets := []*agents{
		workload{name: "preferred", namespaceLabel: "preferred", replicas: 2}.served(t),
		workload{name: "required", namespaceLabel: "required", replicas: 2}.served(t),
	}
	for _, step := range []struct{ change, processes string }{
		{"topology=sharded", "0/2 0/2 1/2 1/2 proxy proxy"},
		{"shard.count=3", "0/3 0/3 1/3 1/3 2/3 2/3 proxy proxy"},
		{"shard.count=2", "0/2 0/2 1/2 1/2 proxy proxy"},
		{"topology=single", "serve serve"},
	} {
		t.Run(step.change, func(t *testing.T) {
			logWeirOnFailure(t)
			began := time.Now()
			assertContains(t, sh(t, upgrade+"--set "+step.change), "NOT COMPLETE")
			refreshSecrets(t)
			awaitSettled(t)
			fleets[0].awaitCurrent(t)
			notes := sh(t, upgrade)
			awaitSettled(t)
			if strings.Contains(notes, "removes their shard nodes") {
				sh(t, upgrade)
				awaitSettled(t)
			}
			if got := processes(t); got != step.processes {
				t.Errorf("the pods run %s, want %s", got, step.processes)
			}
			for _, a := range fleets {
				a.assertOnlyResumed(t, began)
				a.forget(t)
			}
		})
	}
}

// refreshSecrets makes the kubelets update the volumes of weir's pods now, which they otherwise do within a minute or two.
func refreshSecrets(t *testing.T) {
	t.Helper()
	// A pod may end meanwhile.
	sh(t, "kubectl --namespace weir annotate pods --all --overwrite refresh=$RANDOM || true")
}

// processes names each of weir's pods by its shard, or else by its subcommand.
func processes(t *testing.T) string {
	t.Helper()
	var names []string
	for _, pod := range podsOf(t, "weir") {
		args := pod.Spec.Containers[0].Args
		name, isShard := strings.CutPrefix(args[1], "--shard=")
		if !isShard {
			name = args[0]
		}
		names = append(names, name)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}
