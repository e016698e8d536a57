// kubectl get --watch and kubectl wait.

package clients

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

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/modes"
	"weir.dev/tests/real/wait"
)

// TestRF03_KubectlWatches runs `kubectl get --watch` in a loop, because kubectl does not resume a watch.
func TestRF03_KubectlWatches(t *testing.T) { judge(t, "kubectl") }

// watching runs one kubectl per resource.
type watching struct {
	space, kubeconfig string
	tale              *tale
	cancel            context.CancelFunc
	done              sync.WaitGroup
}

func runKubectl(s *story, who *follower) (program, error) {
	kubeconfig, err := who.kubeconfig(s)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	w := &watching{space: s.space, kubeconfig: kubeconfig, tale: &who.tale, cancel: cancel}
	for _, k := range kinds {
		w.done.Go(func() {
			for ctx.Err() == nil {
				if err := w.watch(ctx, k); err != nil {
					w.tale.tell(shown{Kind: k.plural, What: failed, Why: err.Error()})
				}
				wait.Sleep(ctx, 100*time.Millisecond)
			}
		})
	}
	return w, nil
}

// watch runs kubectl once and records the initial objects and changes that it prints.
func (w *watching) watch(ctx context.Context, k kind) error {
	args := []string{"get", k.plural, "-n", w.space, "--watch", "--output-watch-events", "-o", "json"}
	if k.side != "" {
		args = append(args, "-l", "side="+k.side)
	}
	command := plane.Kubectl(ctx, w.kubeconfig, args...)
	out, err := command.StdoutPipe()
	if err != nil {
		return err
	}
	var complaints bytes.Buffer
	command.Stderr = &complaints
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
			w.tale.tell(shown{Kind: k.plural, What: listing})
		}
		what := map[bool]what{true: deleted, false: applied}[event.Type == "DELETED"]
		w.tale.tell(shown{Kind: k.plural, What: what, Key: object.Key(), RV: object.RV()})
	}
	if err := command.Wait(); err != nil {
		return fmt.Errorf("%w: %s", err, &complaints)
	}
	return nil
}

// held replays the printed events, because kubectl has no cache.
func (w *watching) held() (state, error) { return w.tale.sum(), nil }

func (w *watching) stop() {
	w.cancel()
	w.done.Wait()
}

// waits maps the chapter in which a `kubectl wait` starts to the chapter whose end it waits for.
var waits = map[int]int{restarts: restarts, partition: recovery, afterwards: afterwards}

// TestRF03_KubectlWaits checks that `kubectl wait` survives each chapter, including the partition.
func TestRF03_KubectlWaits(t *testing.T) {
	s, err := told()
	if err != nil {
		t.Fatal(err)
	}
	if len(s.waited) != len(waits) {
		t.Errorf("%d have waited, want %d", len(s.waited), len(waits))
	}
	for chapter, err := range s.waited {
		if err != nil {
			t.Errorf("for the end of chapter %d: %v", chapter, err)
		}
	}
}

// mark is the object that is annotated at the end of a chapter. No follower's selector matches it.
const mark = "/configmaps/mark"

// waiter is a kubectl that waits for the end of a chapter.
type waiter struct {
	command *exec.Cmd
	said    bytes.Buffer
	ended   chan struct{}
}

// waitFor starts `kubectl wait` and returns once its watch is open.
func (s *story) waitFor(ctx context.Context, chapter int) (*waiter, error) {
	kubeconfig, err := plane.WriteKubeconfig("waiting", s.endpoint(), cluster.AdminToken)
	if err != nil {
		return nil, err
	}
	w := &waiter{ended: make(chan struct{})}
	w.command = plane.Kubectl(ctx, kubeconfig, "wait", "-v=6", "-n", s.space, fmt.Sprintf("--for=jsonpath={.metadata.annotations.chapter}=%d", chapter),
		"configmap/mark", "--timeout", storyLimit.String())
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
			fmt.Fprintln(&w.said, lines.Text())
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
		return nil, fmt.Errorf("kubectl wait has ended: %s", &w.said)
	case <-time.After(patience):
		return nil, errors.New("kubectl wait watches nothing")
	}
}

// endWait marks the chapter as ended and returns the result of the waiting kubectl.
func (s *story) endWait(ctx context.Context, w *waiter, chapter int) error {
	admin := plane.Upstream(cluster.AdminToken, "clients-suite")
	defer admin.Close()
	end := fmt.Appendf(nil, `{"metadata":{"annotations":{"chapter":"%d"}}}`, chapter)
	if _, err := admin.Write(ctx, http.MethodPatch, "/api/v1/namespaces/"+s.space+mark, end); err != nil {
		return err
	}
	late := time.AfterFunc(patience, func() { _ = w.command.Process.Kill() })
	defer late.Stop()
	<-w.ended
	if err := w.command.Wait(); err != nil {
		return fmt.Errorf("%w\n%s", err, &w.said)
	}
	return nil
}
