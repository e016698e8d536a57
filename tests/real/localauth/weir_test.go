// Starting weir and reading its local authorizer's metrics.

package localauth

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const (
	allowedLocally    = `weir_local_decisions_total{result="allowed"}`
	unavailable       = `weir_local_decisions_total{result="unavailable"}`
	crossChecks       = "weir_local_cross_checks_total"
	crossChecksAgreed = crossChecks + `{result="agreed"}`
	crossChecksDenied = crossChecks + `{result="denied"}`
)

// proxy is a weir that only one test uses.
type proxy struct {
	fixture
	weir *cluster.Weir
}

// auditNothing lets weir decide on Secrets itself: startWeir sets an audit log, and weir reviews every read that it audits.
const auditNothing = "--audit="

// startWeir starts a weir that has all permissions.
func (f fixture) startWeir(mirrors []string, arguments ...string) proxy {
	f.t.Helper()
	return f.startWeirAs(cluster.WeirToken, mirrors, arguments...)
}

func (f fixture) startWeirAs(token string, mirrors []string, arguments ...string) proxy {
	f.t.Helper()
	weir, err := f.plane.StartMeasuredAs(f.t.Context(), fmt.Sprint("weir-", nextID.Add(1)), token, mirrors, arguments...)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() {
		weir.Kill()
		if f.t.Failed() {
			f.t.Logf("weir's log:\n%s", weir.Process().Tail())
		}
	})
	return proxy{f, weir}
}

// startProcesses starts two shard nodes and a proxy.
func (f fixture) startProcesses(mirrors []string) proxy {
	f.t.Helper()
	topology := cluster.Topology{Shards: 2, Replicas: 1, Proxies: 1}
	weir, err := f.plane.StartTopology(f.t.Context(), fmt.Sprint("weir-", nextID.Add(1)), topology, mirrors)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(weir.Kill)
	return proxy{f, weir}
}

// caller sends requests with one credential, to weir and to the apiserver.
type caller struct {
	description     string
	through, direct *client.Client
}

func (p proxy) caller(c credential) caller {
	// A late proof is not repeated, because tests stall weir's watches.
	through := c.connect(p.weir.Endpoint(0)).WithRepeats(client.SlowReview, client.SlowLoad)
	connected := caller{c.description, through, c.connect(p.plane.A.Direct())}
	p.t.Cleanup(connected.close)
	return connected
}

func (c caller) close() {
	c.through.Close()
	c.direct.Close()
}

func (f fixture) send(c *client.Client, path string) outcome {
	f.t.Helper()
	got, err := send(f.t.Context(), c, path)
	if err != nil {
		f.t.Fatalf("%s: %s: %v", c.Endpoint.Name, path, err)
	}
	return got
}

func (p proxy) metrics() cluster.Metrics {
	p.t.Helper()
	var metrics cluster.Metrics
	wait.Eventually(p.t, "weir's metrics", timeout, func() (err error) {
		metrics, err = p.weir.Metrics(p.t.Context())
		return err
	})
	return metrics
}

// state formats the local authorizer's metrics for a failure message.
func (p proxy) state() string {
	local := cluster.Metrics{}
	for series, value := range p.metrics() {
		if strings.HasPrefix(series, "weir_local_") {
			local[series] = value
		}
	}
	return fmt.Sprint(local)
}

// hasInfo returns an error unless weir_local_authorizer_info has the label value.
func (p proxy) hasInfo(label, value string) error {
	wanted := fmt.Sprintf("%s=%q", label, value)
	for series, sample := range p.metrics() {
		if sample == 1 && strings.HasPrefix(series, "weir_local_authorizer_info{") && strings.Contains(series, wanted) {
			return nil
		}
	}
	return fmt.Errorf("no %s in %s", wanted, p.state())
}

// awaitReason waits until weir gives this reason for the authorizers that it evaluates.
func (p proxy) awaitReason(reason string) {
	p.t.Helper()
	wait.Eventually(p.t, "weir has read /flagz", timeout, func() error { return p.hasInfo("reason", reason) })
}

// countLocal returns the number of requests that were allowed locally during the action.
func (p proxy) countLocal(action func()) int {
	before := p.metrics()[allowedLocally]
	action()
	return int(p.metrics()[allowedLocally] - before)
}

// awaitUpstream waits until the apiserver's authorizers allow the request.
func (f fixture) awaitUpstream(c caller, path string) {
	f.t.Helper()
	wait.Eventually(f.t, fmt.Sprintf("the apiserver allows %s with the %s", path, c.description), timeout, func() error {
		if got := f.send(c.direct, path); got.status != http.StatusOK {
			return errors.New(got.String())
		}
		return nil
	})
}

// awaitLocal repeats a request until it is allowed locally. The repetition also makes weir load its inputs and
// prove them fresh.
func (p proxy) awaitLocal(c caller, path string) {
	p.t.Helper()
	p.awaitUpstream(c, path)
	wait.Eventually(p.t, fmt.Sprintf("weir allows %s locally with the %s", path, c.description), timeout, func() error {
		var got outcome
		if p.countLocal(func() { got = p.send(c.through, path) }) == 0 || !got.isServedByMirror() {
			return fmt.Errorf("%s; %s", got, p.state())
		}
		return nil
	})
}

// watchLocally opens a watch that is allowed locally and served by a mirror.
func (p proxy) watchLocally(c caller, path string) *client.Stream {
	p.t.Helper()
	p.awaitUpstream(c, path)
	return p.openLocally(c, path)
}

// openLocally is like watchLocally, whatever the apiserver decides.
func (p proxy) openLocally(c caller, path string) *client.Stream {
	p.t.Helper()
	var stream *client.Stream
	wait.Eventually(p.t, fmt.Sprintf("weir allows %s locally with the %s", path, c.description), timeout, func() (err error) {
		local := p.countLocal(func() { stream, err = c.through.WatchBuffered(p.t.Context(), path, 64) })
		if err == nil && (local == 0 || !client.FromMirror(stream.Header)) {
			stream.Close()
			err = fmt.Errorf("answered by %q; %s", stream.Header.Get(client.AnsweredByHeader), p.state())
		}
		return err
	})
	return stream
}

// assertEnds asserts that the watch ends cleanly, and that the apiserver refuses its renewal.
func (p proxy) assertEnds(stream *client.Stream, c caller, path string) {
	p.t.Helper()
	if _, err := stream.ReadAll(timeout); err != nil {
		p.t.Fatalf("the watch did not end cleanly: %v; %s", err, p.state())
	}
	wait.Eventually(p.t, "the renewal is refused", timeout, func() error {
		if got := p.send(c.through, path); !got.isRefused() {
			return fmt.Errorf("%s; %s", got, p.state())
		}
		return nil
	})
}

// assertDelivers creates the config map and asserts that every watch shows it.
func (p proxy) assertDelivers(namespace, name string, streams ...*client.Stream) {
	p.t.Helper()
	p.createNamed(core(namespace, "configmaps"), name)
	for _, stream := range streams {
		for stream.Must(p.t, timeout).Meta().Metadata.Name != name {
		}
	}
}

// sync waits until the apiserver's authorizers and weir have seen all earlier writes, and returns a function that
// waits until weir decides locally. Each resource is observed in order, so one marker of each kind suffices.
func (p proxy) sync(namespace string) (awaitReady func()) {
	p.t.Helper()
	marker := fmt.Sprint("marker-", nextID.Add(1))
	p.grant("", "marker", user(marker), readRule("services", marker))
	p.grant(namespace, "marker", user(marker), readRule("configmaps", marker))
	p.createPod(namespace, newPod(marker, marker, reference{volume, marker}))
	marked, kubelet := p.caller(p.certificate(marker)), p.caller(p.kubelet(marker))
	defer marked.close()
	defer kubelet.close()
	configMap := list(core(namespace, "configmaps"), named(marker))
	p.awaitLocal(marked, list(core("", "services"), named(marker)))
	p.awaitLocal(marked, configMap)
	p.awaitLocal(kubelet, configMap)
	// The shards of a mirror advance independently. A consistent list waits for all of them.
	wait.Eventually(p.t, "the mirror of pods is fresh", timeout, func() error {
		if got := p.send(kubelet.through, core("", "pods")+"?fieldSelector="+onNode(marker)); !got.isServedByMirror() {
			return errors.New(got.String())
		}
		return nil
	})
	return func() { p.awaitLocal(kubelet, configMap) }
}

// assertReviewed repeats a request more often than it takes to start the local authorizer. None may be allowed locally.
func (p proxy) assertReviewed(c caller, path string, isExpected func(outcome) bool) {
	p.t.Helper()
	allowed := p.countLocal(func() {
		for number := range 50 {
			if got := p.send(c.through, fmt.Sprintf("%s&labelSelector=!absent-%d", path, number)); !isExpected(got) {
				p.t.Fatalf("%s with the %s: %s; %s", path, c.description, got, p.state())
			}
		}
	})
	if allowed > 0 {
		p.t.Errorf("%s with the %s was allowed locally %d times; %s", path, c.description, allowed, p.state())
	}
}
