// Tests of apiserver upgrades.

package faults

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/record"
	"weir.dev/tests/real/internal/wait"
)

var (
	// idle is a resource that gets no writes during the upgrade.
	idle = resource{plural: "configmaps", root: "/api/v1"}
	// defaulted is a resource to which the newer release adds a defaulted field. An upgrade changes its
	// objects' bytes without a watch event or a new revision.
	defaulted = resource{plural: "csidrivers", root: "/apis/storage.k8s.io/v1"}
)

// TestUpgradeAndBack rolls weir's apiservers to the previous release and back, with both busy and idle
// resources. No client may lose an event or have to relist while the releases are mixed.
func TestUpgradeAndBack(t *testing.T) {
	modes.SkipUnlessLong(t)
	awaitHealthy(t, fleet)
	l := startLoad(t, plane.Weir.Endpoints, 11, lightLoad)
	quiet := l.watchIdle(t)
	for _, program := range []string{cluster.Older, cluster.Newer} {
		for _, instance := range []*cluster.Instance{plane.A, plane.B} {
			// Real upgrades take longer than this. A restarted apiserver has no earlier history, and weir
			// advances an idle mirror once it is ready again.
			wait.Sleep(t.Context(), 45*time.Second)
			if err := instance.RestartAs(t.Context(), program); err != nil {
				t.Fatal(err)
			}
			l.awaitCatchUp(t, fmt.Sprintf("%s is %s", instance.Name, program))
		}
		if program == cluster.Older {
			writeDefaulted(t, plane.A.Direct())
		}
		for _, endpoint := range plane.Weir.Endpoints {
			assertMatchesUpstream(t, endpoint, program)
		}
	}
	l.finish(t)
	l.assertNoRelist(t)
	l.endIdle(t, quiet)
}

// writeDefaulted makes an object as the older release stores it.
func writeDefaulted(t *testing.T, older client.Endpoint) {
	t.Helper()
	c := client.New(older, cluster.AdminToken, "faults-direct/"+t.Name())
	defer c.Close()
	if _, err := c.Write(t.Context(), http.MethodPost, defaulted.collectionPath(""), []byte(`{"metadata":{"name":"old.weir.test"},"spec":{}}`)); err != nil {
		t.Fatal(err)
	}
}

// watchIdle watches one object of the idle resource, starting once with a list and once with a streaming
// list.
func (l *load) watchIdle(t *testing.T) []*watcher {
	t.Helper()
	ns := l.namespaces[0]
	history := record.Start(t, l.upstream, idle.collectionPath(ns))
	if _, err := l.upstream.Write(t.Context(), http.MethodPost, idle.collectionPath(ns), []byte(`{"metadata":{"name":"idle"}}`)); err != nil {
		t.Fatal(err)
	}
	// The watchers start at resourceVersion=0, which must not be from before the history.
	for _, endpoint := range plane.Weir.Endpoints {
		weir := client.New(endpoint, cluster.AdminToken, "faults-idle/"+t.Name())
		defer weir.Close()
		wait.Eventually(t, endpoint.Name+" has the object", waitTimeout, func() error {
			if body := weir.Get(t, idle.collectionPath(ns)+"?resourceVersion=0").Body; !bytes.Contains(body, []byte(`"name":"idle"`)) {
				return fmt.Errorf("got %s", client.Excerpt(body))
			}
			return nil
		})
	}
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	var watchers []*watcher
	for i, watchList := range []bool{false, true} {
		f := watchSpec{name: "idle", kind: idle, ns: ns, match: record.All, watchList: watchList}
		w := f.watcher(len(l.watchers)+i, i, plane.Weir.Endpoints, history.History)
		watchers = append(watchers, w)
		go w.run(ctx)
		wait.Eventually(t, w.String()+" has synced", waitTimeout, func() error {
			if s := w.snapshot(); s.LastRV == 0 || s.Streams == 0 {
				return fmt.Errorf("%+v", s)
			}
			return nil
		})
	}
	return watchers
}

func (l *load) writeIdle(t *testing.T, path, body string) {
	t.Helper()
	response, err := l.upstream.Write(t.Context(), http.MethodPatch, path, []byte(body))
	if err == nil {
		err = l.acknowledge(idle, response)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// endIdle writes to the idle resource once, and asserts that its watchers receive the event without
// relisting.
func (l *load) endIdle(t *testing.T, watchers []*watcher) {
	t.Helper()
	l.writeIdle(t, idle.collectionPath(l.namespaces[0])+"/idle", `{"data":{"is":"over"}}`)
	end := l.acknowledged(idle)
	for _, w := range watchers {
		if err := w.history.Await(end, waitTimeout); err != nil {
			t.Fatal(err)
		}
		wait.Eventually(t, w.String()+" receives the event", waitTimeout, func() error {
			if outstanding := w.outstanding(end); outstanding > 0 {
				return fmt.Errorf("%d events are missing: %+v", outstanding, w.snapshot())
			}
			return nil
		})
		w.verify()
		for _, fault := range w.violationsSoFar() {
			t.Errorf("%s: %s", w, fault)
		}
		if s := w.snapshot(); s.Relists > 0 {
			t.Errorf("%s relisted %d times, last error: %v", w, s.Relists, s.LastErr)
		}
	}
}

// awaitCatchUp waits until all but the slow watchers have received the writes acknowledged so far.
func (l *load) awaitCatchUp(t *testing.T, since string) {
	t.Helper()
	known := map[string]uint64{pods.plural: l.acknowledged(pods), gauges.plural: l.acknowledged(gauges)}
	for _, w := range l.watchers {
		if w.slow {
			continue
		}
		wait.Eventually(t, fmt.Sprintf("%s catches up after %s", w, since), waitTimeout, func() error {
			if outstanding := w.outstanding(known[w.kind.plural]); outstanding > 0 {
				return fmt.Errorf("%d events are missing: %+v", outstanding, w.snapshot())
			}
			return nil
		})
	}
}

// assertMatchesUpstream waits until the mirrors' lists equal upstream's byte for byte. All apiservers must run the
// same release.
func assertMatchesUpstream(t *testing.T, endpoint client.Endpoint, program string) {
	t.Helper()
	weir := client.New(endpoint, cluster.AdminToken, "faults-upgraded/"+t.Name())
	defer weir.Close()
	upstream := client.New(plane.A.Direct(), cluster.AdminToken, "faults-direct/"+t.Name())
	defer upstream.Close()
	for _, k := range append([]resource{idle, defaulted}, resources...) {
		wait.Eventually(t, fmt.Sprintf("%s at %s as of %s", k.plural, endpoint.Name, program), waitTimeout, func() error {
			weirResult, err := weir.Send(t.Context(), client.Request{Path: k.collectionPath("") + "?resourceVersion=0"})
			if err != nil {
				return err
			}
			if !client.FromMirror(weirResult.Header) {
				return fmt.Errorf("%d by %q", weirResult.Status, weirResult.Header.Get(client.AnsweredByHeader))
			}
			list, err := client.ParseList(weirResult.Body)
			if err != nil {
				return err
			}
			exact := fmt.Sprintf("%s?resourceVersion=%d&resourceVersionMatch=Exact", k.collectionPath(""), list.RV())
			upstreamResult, err := upstream.Send(t.Context(), client.Request{Path: exact})
			if err == nil && !bytes.Equal(weirResult.Body, upstreamResult.Body) {
				err = fmt.Errorf("\n got: %s\nwant: %s", client.Excerpt(weirResult.Body), client.Excerpt(upstreamResult.Body))
			}
			return err
		})
	}
}
