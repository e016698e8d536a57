// kubectl get --watch and kubectl wait.

package unmodified

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// TestRF03_KubectlWatches runs `kubectl get --watch` in a loop, because kubectl does not resume a watch.
func TestRF03_KubectlWatches(t *testing.T) { verifyClient(t, "kubectl") }

// kubectlWatcher runs one kubectl per resource.
type kubectlWatcher struct {
	ns, kubeconfig string
	events         *eventLog
	cancel         context.CancelFunc
	done           sync.WaitGroup
}

func runKubectl(s *scenario, c *testClient) (runningClient, error) {
	kubeconfig, err := c.kubeconfig(s)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	w := &kubectlWatcher{ns: s.ns, kubeconfig: kubeconfig, events: &c.events, cancel: cancel}
	for _, k := range resources {
		w.done.Go(func() {
			for ctx.Err() == nil {
				if err := w.watch(ctx, k); err != nil {
					w.events.add(clientEvent{Kind: k.plural, Type: failed, Reason: err.Error()})
				}
				wait.Sleep(ctx, 100*time.Millisecond)
			}
		})
	}
	return w, nil
}

// watch runs kubectl once and records the initial objects and changes that it prints.
func (w *kubectlWatcher) watch(ctx context.Context, k resource) error {
	args := []string{"get", k.plural, "-n", w.ns, "--watch", "--output-watch-events", "-o", "json"}
	if k.side != "" {
		args = append(args, "-l", "side="+k.side)
	}
	command := plane.Kubectl(ctx, w.kubeconfig, args...)
	out, err := command.StdoutPipe()
	if err != nil {
		return err
	}
	var problems bytes.Buffer
	command.Stderr = &problems
	if err := command.Start(); err != nil {
		return err
	}
	events := json.NewDecoder(out)
	for isFirst := true; ; isFirst = false {
		var event client.Event
		if events.Decode(&event) != nil {
			break // kubectl exited, possibly in the middle of an event
		}
		object, err := client.ParseObject(event.Object)
		if err != nil {
			return err
		}
		if isFirst {
			w.events.add(clientEvent{Kind: k.plural, Type: listing})
		}
		typ := map[bool]typ{true: deleted, false: applied}[event.Type == "DELETED"]
		w.events.add(clientEvent{Kind: k.plural, Type: typ, Key: object.Key(), RV: object.RV()})
	}
	if err := command.Wait(); err != nil {
		return fmt.Errorf("%w: %s", err, &problems)
	}
	return nil
}

// cached replays the printed events, because kubectl has no cache.
func (w *kubectlWatcher) cached() (state, error) { return w.events.replay(), nil }

func (w *kubectlWatcher) stop() {
	w.cancel()
	w.done.Wait()
}

// waits maps the phase in which a `kubectl wait` starts to the phase whose end it waits for.
var waits = map[int]int{phaseRestarts: phaseRestarts, phasePartition: phaseRecovery, phaseSteady: phaseSteady}

// TestRF03_KubectlWaits checks that `kubectl wait` survives each phase, including the partition.
func TestRF03_KubectlWaits(t *testing.T) {
	s, err := sharedScenario()
	if err != nil {
		t.Fatal(err)
	}
	if len(s.waitResults) != len(waits) {
		t.Errorf("%d kubectl waits ran, want %d", len(s.waitResults), len(waits))
	}
	for phase, err := range s.waitResults {
		if err != nil {
			t.Errorf("waiting for the end of phase %d: %v", phase, err)
		}
	}
}

// markerPath is the object that is annotated at the end of a phase. No client's selector matches it.
const markerPath = "/configmaps/mark"

// waiter is a kubectl that waits for the end of a phase.
type waiter struct {
	command *exec.Cmd
	output  bytes.Buffer
	ended   chan struct{}
}

// waitFor starts `kubectl wait` and returns once its watch is open.
func (s *scenario) waitFor(ctx context.Context, phase int) (*waiter, error) {
	kubeconfig, err := plane.WriteKubeconfig("waiting", s.endpoint(), cluster.AdminToken)
	if err != nil {
		return nil, err
	}
	w := &waiter{ended: make(chan struct{})}
	w.command = plane.Kubectl(ctx, kubeconfig, "wait", "-v=6", "-n", s.ns, fmt.Sprintf("--for=jsonpath={.metadata.annotations.chapter}=%d", phase),
		"configmap/mark", "--timeout", scenarioTimeout.String())
	// Disable the inconsistency detector, which would retry its list at a compacted revision forever.
	w.command.Env = append(w.command.Env, modes.InconsistencyDetectorEnv+"=")
	out, err := w.command.StderrPipe()
	if err != nil {
		return nil, err
	}
	if err := w.command.Start(); err != nil {
		return nil, err
	}
	watches := make(chan struct{})
	go func() {
		defer close(w.ended)
		isOpen := false
		for lines := bufio.NewScanner(out); lines.Scan(); {
			fmt.Fprintln(&w.output, lines.Text())
			if !isOpen && strings.Contains(lines.Text(), "watch=true") {
				isOpen = true
				close(watches)
			}
		}
	}()
	select {
	case <-watches:
		return w, nil
	case <-w.ended:
		return nil, fmt.Errorf("kubectl wait has ended: %s", &w.output)
	case <-time.After(waitTimeout):
		return nil, errors.New("kubectl wait has no open watch")
	}
}

// endWait marks the phase as ended and returns the result of the waiting kubectl.
func (s *scenario) endWait(ctx context.Context, w *waiter, phase int) error {
	admin := plane.Upstream(cluster.AdminToken, "clients-suite")
	defer admin.Close()
	end := fmt.Appendf(nil, `{"metadata":{"annotations":{"chapter":"%d"}}}`, phase)
	if _, err := admin.Write(ctx, http.MethodPatch, "/api/v1/namespaces/"+s.ns+markerPath, end); err != nil {
		return err
	}
	late := time.AfterFunc(waitTimeout, func() { _ = w.command.Process.Kill() })
	defer late.Stop()
	<-w.ended
	if err := w.command.Wait(); err != nil {
		return fmt.Errorf("%w\n%s", err, &w.output)
	}
	return nil
}
