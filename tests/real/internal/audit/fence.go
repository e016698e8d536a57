// Waiting for the audit logs to catch up.

package audit

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const (
	// sendTimeout is the total timeout for the requests of one fence.
	sendTimeout = 20 * time.Second
	// logTimeout is the timeout for a completed request to appear in the audit log.
	logTimeout = 30 * time.Second
)

// Fence sends a marker request to every instance and waits until it is logged, so that earlier responses are
// logged too. No earlier request's user agent may start with agent.
func (l *Log) Fence(t testing.TB, agent string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), sendTimeout)
	defer cancel()
	for _, f := range l.files {
		fence := client.Request{Path: "/version", Header: http.Header{"User-Agent": {agent}}}
		if _, err := l.clientOf(f).Send(ctx, fence); err != nil {
			t.Fatalf("fence at %s: %v", f.instance.Name, err)
		}
		wait.Eventually(t, "the fence in the log of "+f.instance.Name, logTimeout, func() error {
			found, err := l.Select(Filter{AgentPrefix: agent, Instance: f.instance.Name})
			if err == nil && len(found) == 0 {
				err = errors.New("not logged yet")
			}
			return err
		})
	}
}

// clientOf returns the client that fences share, until the instance restarts at another address.
func (l *Log) clientOf(f *file) *client.Client {
	l.mu.Lock()
	defer l.mu.Unlock()
	if at := f.instance.Direct(); f.fences == nil || f.fences.Endpoint.URL != at.URL {
		f.fences = client.New(at, cluster.AdminToken, "")
	}
	return f.fences
}
