// Tests of a weir whose watches lag, or whose apiserver goes away.

package localauth

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// startRelayed starts a weir that reads through the apiserver's relay and has no audit sink.
func (f fixture) startRelayed(mirrors ...string) proxy {
	f.t.Helper()
	weir, err := f.plane.StartVariant(f.t.Context(), fmt.Sprint("weir-", nextID.Add(1)), cluster.Variant{}, mirrors)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(weir.Kill)
	return proxy{f, weir}
}

// awaitRefusal repeats a request until the apiserver refuses it, and then until weir does.
func (p proxy) awaitRefusal(c caller, path string) {
	p.t.Helper()
	wait.Eventually(p.t, fmt.Sprintf("%s is refused with the %s", path, c.description), timeout, func() error {
		if got, upstream := p.send(c.through, path), p.send(c.direct, path); !got.isRefused() || !upstream.isRefused() {
			return fmt.Errorf("weir: %s; apiserver: %d; %s", got, upstream.status, p.state())
		}
		return nil
	})
}

// TestThroughTheRelay has the only parallel users of the shared apiserver's relay, so they take turns.
func TestThroughTheRelay(t *testing.T) {
	t.Parallel()
	t.Run("secrets are decided locally without an audit sink", func(t *testing.T) {
		f := newFixture(t, shared, "unaudited")
		f.grant("unaudited", "reader", user("unaudited"), readRule("secrets"))
		p := f.startRelayed("secrets")
		p.awaitLocal(p.caller(opaqueToken("unaudited")), list(secrets.path("unaudited")))
	})
	t.Run("an outage revives no revoked caller", checkOutage)
	t.Run("a stalled watch of bindings", func(t *testing.T) {
		checkStalledInput(t, shared, "rolebindings", func(w workload) { w.remove(rbacPath(w.namespace, "rolebindings", "agent")) })
	})
}

func checkOutage(t *testing.T) {
	w := newWorkload(t, shared, "outage")
	w.putBinding(w.namespace, "kept", role("agent"), user("kept"))
	w.putBinding(w.namespace, "unbound", role("agent"), user("unbound"))
	p := w.startRelayed(workloadMirrors...)
	p.awaitPods(w)
	path := list(configMaps.path(w.namespace), named("settings"))
	kept, unbound := p.caller(opaqueToken("kept")), p.caller(opaqueToken("unbound"))
	kubelet := p.caller(w.kubelet(w.namespace))
	revoked := []caller{unbound, kubelet, p.caller(w.podToken())}
	for _, c := range revoked {
		p.awaitLocal(c, path)
	}
	w.remove(rbacPath(w.namespace, "rolebindings", "unbound"))
	w.removePod()
	// These reads have other cache keys, so their denials leave the allows above in place.
	p.awaitRefusal(unbound, w.settingsWatch())
	p.awaitRefusal(kubelet, w.settingsWatch())
	p.awaitLocal(kept, path)

	shared.A.Relay.Refuse(true)
	defer shared.A.Relay.Refuse(false)
	shared.A.Relay.Cut()
	wait.Eventually(t, "a caller that has lost nothing is served", timeout, func() error {
		if got := p.send(kept.through, path); !got.isServedByMirror() || p.metrics()[`weir_decisions_total{how="grace"}`] == 0 {
			return errors.New(got.String())
		}
		return nil
	})
	for _, c := range revoked {
		if got := p.send(c.through, path); got.status == http.StatusOK {
			t.Errorf("%s: %s", c.description, got)
		}
	}
}

func TestStalledWatchesOfPodsAndServiceAccounts(t *testing.T) {
	if !modes.IsLong() {
		t.Skip("starts another apiserver, and waits 15 s for each resource")
	}
	t.Parallel()
	plane := startCluster(t, cluster.Options{})
	t.Run("pods", func(t *testing.T) { checkStalledInput(t, plane, "pods", workload.removePod) })
	t.Run("service accounts", func(t *testing.T) { checkStalledInput(t, plane, "serviceaccounts", workload.removeAccount) })
}

// checkStalledInput hides a revocation from weir while all its lists succeed, as a backlog of events does.
func checkStalledInput(t *testing.T, plane *cluster.Cluster, resource string, revoke func(workload)) {
	staller, err := plane.A.NewWatchStaller(func(path string) bool { return strings.HasSuffix(path, "/"+resource) })
	if err != nil {
		t.Fatal(err)
	}
	defer staller.Close()
	w := newWorkload(t, plane, "stalled-"+resource)
	p := w.startRelayed(workloadMirrors...)
	p.awaitPods(w)
	c, path := p.caller(w.podToken()), list(configMaps.path(w.namespace))
	p.awaitLocal(c, path)
	staller.Stall(true)
	revoke(w)
	p.awaitRefusal(c, path)
	if p.metrics()[crossChecksDenied] > 0 {
		t.Errorf("only a cross-check stopped the reads: %s", p.state())
	}

	// The probe's revision is now that of another resource, so no event of the stalled one reaches it.
	w.createNamed(configMaps.path(w.namespace), "later")
	staller.Stall(false)
	p.awaitLocal(p.caller(w.certificate("admin", "system:masters")), path)
}
