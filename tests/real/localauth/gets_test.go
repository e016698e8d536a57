// Consistent gets, which a mirror serves only to callers that are allowed locally.

package localauth

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// getLoad is a kubelet that gets its pods again and again, while each of them is written.
type getLoad struct {
	proxy
	namespace string
	kubelet   caller
	// written has the last acknowledged resourceVersion of each pod.
	written [4]atomic.Uint64
	// writing orders the writes of each pod, so that written never falls.
	writing    [4]sync.Mutex
	fromMirror atomic.Int64
	passed     atomic.Int64
}

// TestFrequentConsistentGets runs alone, and hides writes from the mirror at the apiserver's relay. No client
// certificate passes the relay then, so the kubelet has tokens.
func TestFrequentConsistentGets(t *testing.T) {
	if !modes.IsLong() {
		t.Skip("beside other jobs, a debug build proves few gets within their 55 ms")
	}
	staller, err := shared.A.NewWatchStaller(func(path string) bool { return strings.HasSuffix(path, "/pods") })
	if err != nil {
		t.Fatal(err)
	}
	defer staller.Close()
	f := newFixture(t, shared, "gets")
	l := &getLoad{proxy: f.startRelayed("pods"), namespace: "gets"}
	l.kubelet = l.caller(opaqueToken(nodePrefix+"gets", nodesGroup))
	for n := range l.written {
		f.createPod(l.namespace, newPod(fmt.Sprint("pod-", n), "gets"))
	}
	f.createPod(l.namespace, newPod("still", "gets"))
	f.createPod(l.namespace, newPod("foreign", "elsewhere"))
	l.awaitLocal(l.kubelet, list(l.path("still")))
	want := l.kubelet.direct.Must(t, client.Request{Path: l.path("still")})
	if got := l.kubelet.through.Must(t, client.Request{Path: l.path("still")}); got.Status != http.StatusOK || client.FromMirror(got.Header) {
		t.Errorf("a lone get was not passed through: %d %v", got.Status, got.Header)
	}

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	running, ctx := errgroup.WithContext(ctx)
	repeat := func(pause time.Duration, step func() error) {
		running.Go(func() error {
			for ctx.Err() == nil {
				if err := step(); err != nil && ctx.Err() == nil {
					return err
				}
				wait.Sleep(ctx, pause)
			}
			return nil
		})
	}
	// Only clients with few gets share probes, so each loop has a credential of its own. Together they send twice the
	// rate that starts sharing. Much more would saturate the apiserver, whose probes would then be late.
	const getPause = 150 * time.Millisecond
	another := func() *client.Client {
		c := l.caller(opaqueToken(nodePrefix+"gets", nodesGroup, fmt.Sprint("client-", nextID.Add(1)))).through
		// A consistent get authenticates no token, so another read must.
		repeat(2*time.Second, func() error {
			_, err := send(ctx, c, list(l.path("still")))
			return err
		})
		return c
	}
	for n := range l.written {
		repeat(200*time.Millisecond, func() error { return l.write(ctx, n) })
		for range 6 {
			c := another()
			repeat(getPause, func() error { return l.get(ctx, c, n) })
		}
	}
	for name, status := range map[string]int{"still": http.StatusOK, "foreign": http.StatusForbidden, "missing": http.StatusForbidden} {
		c := another()
		repeat(getPause, func() error {
			got, err := c.Send(ctx, client.Request{Path: l.path(name)})
			if err == nil && (got.Status != status || status == http.StatusOK && !bytes.Equal(got.Body, want.Body)) {
				err = fmt.Errorf("%s: %d %s", name, got.Status, got.Body)
			}
			return err
		})
	}
	awaitMore := func(description string, count *atomic.Int64) {
		goal := count.Load() + 50
		wait.Eventually(t, description, 3*timeout, func() error {
			if count.Load() < goal && ctx.Err() == nil {
				return fmt.Errorf("%d from the mirror, %d passed", l.fromMirror.Load(), l.passed.Load())
			}
			return nil
		})
	}
	awaitMore("the mirror serves gets", &l.fromMirror)
	staller.Stall(true)
	for n := range l.written {
		if err := l.write(ctx, n); err != nil {
			t.Error(err)
		}
	}
	awaitMore("gets pass a mirror that lags", &l.passed)
	staller.Stall(false)
	stop()
	if err := running.Wait(); err != nil {
		t.Error(err)
	}
}

func (l *getLoad) path(name string) string { return pods.path(l.namespace) + "/" + name }

func (l *getLoad) write(ctx context.Context, n int) error {
	l.writing[n].Lock()
	defer l.writing[n].Unlock()
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{"after":"%d"}}}`, l.written[n].Load())
	response, err := l.admin.Write(ctx, http.MethodPatch, l.path(fmt.Sprint("pod-", n)), patch)
	if err != nil {
		return err
	}
	pod, err := client.ParseObject(response.Body)
	l.written[n].Store(pod.RV())
	return err
}

// get fails if the pod lacks a write that was acknowledged before the request.
func (l *getLoad) get(ctx context.Context, c *client.Client, n int) error {
	written := l.written[n].Load()
	response, err := c.Send(ctx, client.Request{Path: l.path(fmt.Sprint("pod-", n))})
	if err != nil {
		return err
	}
	source := response.Header.Get(client.AnsweredByHeader)
	if pod, err := client.ParseObject(response.Body); err != nil || response.Status != http.StatusOK || pod.RV() < written {
		return fmt.Errorf("%s: want resourceVersion %d or later: %d %s", source, written, response.Status, response.Body)
	}
	if client.FromMirror(response.Header) {
		l.fromMirror.Add(1)
	} else {
		l.passed.Add(1)
	}
	return nil
}
