// weir's audit events are in the log of their own container, through restarts and up to the end of the pod.

package nodes

import (
	"encoding/json"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func testAuditContainer(t *testing.T, r release) {
	needOwnNetwork(t)
	r.scale(t, 1)
	server := r.servers(t)[0]
	logs := "kubectl --namespace weir logs " + server.Name
	// awaitWatches starts agents, and waits for the event of each of their watches.
	awaitWatches := func(name string) *agents {
		a := workload{name: name, namespaceLabel: "required"}.served(t)
		await(t, "the events of "+a.namespace, func() error {
			open := a.auditedWatches(t, sh(t, logs+" --container audit"))
			return errorUnless(open == len(agentResources), "%d watches are open", open)
		})
		return a
	}

	awaitWatches("first")
	if own := sh(t, logs); !strings.Contains(own, "ready: ") || strings.Contains(own, "auditID") || strings.Contains(own, "Defaulted") {
		t.Errorf("want weir's own lines and nothing else:\n%s", own)
	}

	kill(t, server)
	sidecar := server.Status.InitContainerStatuses[0]
	awaitSettled(t)
	awaitWebhook(t)
	awaitWatches("second")
	sh(t, ctr(server.Spec.NodeName)+" tasks kill --signal SIGKILL "+strings.TrimPrefix(sidecar.ContainerID, "containerd://"))
	await(t, "the restart of the container audit", func() error {
		now, err := admin.CoreV1().Pods("weir").Get(t.Context(), server.Name, metav1.GetOptions{})
		check(t, err)
		status := now.Status.InitContainerStatuses[0]
		return errorUnless(status.RestartCount > sidecar.RestartCount && status.Ready, "its state is %v", status.State)
	})
	awaitSettled(t)
	awaitWebhook(t)
	last := awaitWatches("third")

	// The pod outlasts its deletion by the shutdown delay, and kubectl follows the log until the sidecar has ended.
	log := sh(t, "kubectl --namespace weir delete pod --wait=false "+server.Name+" > /dev/null\n"+logs+" --container audit --follow")
	if open := last.auditedWatches(t, log); open != 0 || !strings.Contains(log, last.namespace) {
		t.Errorf("the log lacks the end of %d watches:\n%s", open, log)
	}
}

// auditedWatches counts the agents' watches that have begun and not ended in a log of audit events.
func (a *agents) auditedWatches(t *testing.T, log string) (open int) {
	t.Helper()
	for line := range strings.Lines(log) {
		// An empty line follows the events of each process, and the kubelet may add a complaint about a removed container.
		if !strings.HasPrefix(line, "{") {
			continue
		}
		var event struct {
			Verb, Stage string
			User        struct{ Username string }
		}
		if err := json.Unmarshal([]byte(line), &event); err != nil {
			t.Fatalf("%v: %s", err, line)
		}
		if event.Verb == "watch" && event.User.Username == "system:serviceaccount:"+a.namespace+":default" {
			open += map[string]int{"ResponseStarted": 1, "ResponseComplete": -1}[event.Stage]
		}
	}
	return open
}
