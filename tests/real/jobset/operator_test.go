// The processes of JobSet.

package jobset

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

// variant is JobSet as it is released, or else the function that declares its Jobs and Services.
type variant string

const (
	unsharded    variant = "unsharded"
	onlyChildren variant = "OnlyChildren"
	owned        variant = "Owned"
)

var variants = []variant{unsharded, onlyChildren, owned}

const (
	groupSize = 3
	slots     = 256
	// electionLease is the name of the Lease of JobSet's leader election.
	electionLease = "jobset-leader"
)

// configuration has JobSet's defaults, except for what a process outside a pod needs.
const configuration = `
apiVersion: config.jobset.x-k8s.io/v1alpha1
kind: Configuration
leaderElection: {leaderElect: true, resourceNamespace: %[1]s, resourceName: %[2]s}
internalCertManagement: {enable: false}
health: {healthProbeBindAddress: "0"}
metrics: {certDir: %[3]q, bindAddress: "127.0.0.1:%[4]d"}
webhook: {certDir: %[3]q, host: 127.0.0.1, port: %[5]d}
`

// operator is the running replicas of one variant.
type operator struct {
	*site
	variant  variant
	replicas []*replica
}

// replica is one process. It reaches its server through a relay of its own, which counts its bytes.
type replica struct {
	*cluster.Process
	relay   *cluster.Relay
	scraper *client.Client
}

// startOperator starts the one unsharded replica, or a group. It does not wait for them.
func (s *site) startOperator(t testing.TB, v variant) *operator {
	t.Helper()
	o := &operator{site: s, variant: v}
	o.addReplica(t)
	for v != unsharded && len(o.replicas) < groupSize {
		o.addReplica(t)
	}
	return o
}

func (o *operator) addReplica(t testing.TB) *replica {
	t.Helper()
	if o.started == maxReplicas {
		t.Fatalf("all %d users have had a replica; raise maxReplicas", maxReplicas)
	}
	user := userOf(o.started)
	o.started++

	relay := must(cluster.NewRelay())(t)
	t.Cleanup(relay.Close)
	relay.SetTarget(strings.TrimPrefix(o.server.URL, "https://"))
	relayed := o.server
	relayed.URL = "https://" + relay.Addr()
	kubeconfig := must(o.plane.WriteKubeconfig(user, relayed, user))(t)

	metricsPort := must(cluster.ClaimPort())(t)
	webhookPort := must(cluster.ClaimPort())(t)
	file := filepath.Join(o.plane.Dir, user+".yaml")
	check(t, os.WriteFile(file, fmt.Appendf(nil, configuration, namespace, electionLease, o.certificates(), metricsPort, webhookPort), 0o600))

	program := "jobset-sharded"
	if o.variant == unsharded {
		program = "jobset"
	}
	command := exec.Command(filepath.Join(must(installed())(t), program), "--kubeconfig", kubeconfig, "--config", file)
	command.Env = append(os.Environ(), "JOBSET_DECLARATION="+string(o.variant))
	process := must(cluster.StartProcess(user, o.plane.Dir, command))(t)
	t.Cleanup(process.Kill)

	metrics := client.Endpoint{Name: user, URL: fmt.Sprintf("https://127.0.0.1:%d", metricsPort), CA: o.plane.ServerCA()}
	r := &replica{Process: process, relay: relay, scraper: client.NewHTTP1(metrics, cluster.AdminToken, "weir-suite/metrics")}
	o.replicas = append(o.replicas, r)
	return r
}

// removeReplica sends a replica a signal, and does not wait for its exit.
func (o *operator) removeReplica(t testing.TB, index int, signal syscall.Signal) *replica {
	t.Helper()
	r := o.replicas[index]
	o.replicas = slices.Delete(o.replicas, index, index+1)
	check(t, r.Signal(signal))
	return r
}

// stop ends all replicas in good order.
func (o *operator) stop(t testing.TB) {
	t.Helper()
	var stopping []*replica
	for len(o.replicas) > 0 {
		stopping = append(stopping, o.removeReplica(t, 0, syscall.SIGTERM))
	}
	for _, r := range stopping {
		r.awaitCleanExit(t)
	}
}

// await is like eventually, but fails at once if a replica has exited by itself.
func (o *operator) await(t testing.TB, description string, timeout time.Duration, attempt func() error) {
	t.Helper()
	eventually(t, fmt.Sprintf("%s: %s", o.variant, description), timeout, func() error {
		t.Helper()
		for _, r := range o.replicas {
			select {
			case <-r.Done():
				t.Fatalf("%s: %s has exited with code %d\n%s", o.variant, r.Name, r.ExitCode(), r.Tail())
			default:
			}
		}
		return attempt()
	})
}

// awaitBalance waits until the group has exactly the running replicas, and each serves an equal share of the slots.
func (o *operator) awaitBalance(t testing.TB) {
	t.Helper()
	if o.variant == unsharded {
		return
	}
	o.await(t, "the replicas to share the slots", patience, func() error {
		total := 0
		for _, r := range o.replicas {
			metrics, err := cluster.ScrapeMetrics(t.Context(), r.scraper)
			if err != nil {
				return err
			}
			members := int(metrics.Sum("weir_sharding_members"))
			open := slotsIn(metrics, "open")
			if members != len(o.replicas) || open < slots/len(o.replicas) {
				return fmt.Errorf("%s counts %d members of %d, and has %d open slots\n%s", r.Name, members, len(o.replicas), open, r.Tail())
			}
			// The apiserver cannot select children by their owner.
			if dropped := metrics.Sum("weir_sharding_dropped_objects_total"); dropped > 0 && o.weir != nil {
				t.Fatalf("%s: weir has sent %s %.0f objects of other replicas", o.variant, r.Name, dropped)
			}
			total += open
		}
		if total != slots {
			return fmt.Errorf("%d slots are open", total)
		}
		return nil
	})
}

func slotsIn(metrics cluster.Metrics, state string) int {
	return int(metrics[fmt.Sprintf(`weir_sharding_slots{group="jobset",state=%q}`, state)])
}

func (r *replica) awaitCleanExit(t testing.TB) {
	t.Helper()
	select {
	case <-r.Done():
		if code := r.ExitCode(); code != 0 {
			t.Fatalf("%s has exited with code %d after SIGTERM\n%s", r.Name, code, r.Tail())
		}
	case <-time.After(patience):
		t.Fatalf("%s still runs %s after SIGTERM\n%s", r.Name, patience, r.Tail())
	}
}
