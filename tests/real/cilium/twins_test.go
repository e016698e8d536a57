// Comparing agents with their direct twin and with the history.

package cilium

import (
	"context"
	"fmt"
	"testing"
	"time"

	"weir.dev/tests/real/internal/cilium"
	"weir.dev/tests/real/internal/wait"
)

const (
	// stepsPerRound change each kind ten times.
	stepsPerRound = 70
	// stepInterval paces the changes beside a fault.
	stepInterval = 200 * time.Millisecond
)

// twins is a site with a history, and an agent that reads directly.
type twins struct {
	*site
	history *history
	direct  *cilium.Agent
}

func newTwins(t *testing.T, values cilium.Values) *twins {
	t.Helper()
	s := newSite(t, values)
	return &twins{s, newHistory(s.Installation), s.startAgent(t, cilium.AgentOptions{Server: s.plane.A.Direct()})}
}

// change takes a round of steps, and waits until the agents know the result.
func (w *twins) change(t *testing.T, agents ...*cilium.Agent) {
	t.Helper()
	for range stepsPerRound {
		check(t, w.history.step(t.Context()))
	}
	w.awaitAgreement(t, agents...)
}

// changeDuring keeps the history going until action returns.
func (w *twins) changeDuring(t *testing.T, action func()) {
	t.Helper()
	running, stop := context.WithCancel(t.Context())
	done := make(chan error)
	go func() {
		var err error
		for ; err == nil && running.Err() == nil; wait.Sleep(running, stepInterval) {
			// A canceled write may or may not happen.
			err = w.history.step(t.Context())
		}
		done <- err
	}()
	defer func() {
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}()
	action()
}

// awaitAgreement waits until the direct twin has the state of the history, and the agents have the twin's. Nothing restarts an
// agent, so this fails if one has exited.
func (w *twins) awaitAgreement(t *testing.T, agents ...*cilium.Agent) {
	t.Helper()
	wait.Eventually(t, fmt.Sprint("the state after step ", w.history.steps), patience, func() error {
		direct := must(w.direct.State(t.Context()))(t)
		if err := compare(predictable(direct), w.history.expected()); err != nil {
			return fmt.Errorf("the direct twin differs from the history:\n%w", err)
		}
		for _, agent := range agents {
			if err := compare(must(agent.State(t.Context()))(t), direct); err != nil {
				return fmt.Errorf("%s differs from the direct twin:\n%w", agent.Name, err)
			}
		}
		return nil
	})
}
