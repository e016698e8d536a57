// When a node leaves weir, and when it stays.

package forwarder

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"weir.dev/tests/real/internal/wait"
)

// node is a forwarder with an open watch at weir.
type node struct {
	forwarder
	weir, apiserver *server
	open            io.Reader
}

// newNode gives the servers addresses that only nodes have, since a test may stop them.
func newNode(t *testing.T, intervals string) node {
	t.Helper()
	identity := newIdentity(t, apiserverName)
	weir := listen(t, "weir", "127.0.0.9:0", identity)
	apiserver := listen(t, "apiserver", "127.0.0.10:"+weir.port(), identity)
	f := startWithIntervals(t, intervals, weir, identity.chain, apiserver.address, newNameServer(t))
	open := f.settle(t)
	return node{f, weir, apiserver, open}
}

// settle returns a watch at weir once the first checks have passed. Until then one failure takes weir out, which can happen on a
// busy machine. HAProxy 2.6 needs one check, and 3.4 needs three.
func (f *forwarder) settle(t *testing.T) io.Reader {
	t.Helper()
	f.awaitLog(t, `api/weir succeeded.* UP`)
	open := f.awaitServer(t, "weir")
	log, err := os.ReadFile(f.process.Log)
	check(t, err)
	f.logStart = len(log)
	return open
}

// awaitLeaving waits until a check takes weir out, for a reason that matches the pattern.
func (f forwarder) awaitLeaving(t *testing.T, reason string) {
	t.Helper()
	f.awaitLog(t, `api/weir failed.*(`+reason+`).* DOWN`)
}

func (f forwarder) assertNeverLeft(t *testing.T) {
	t.Helper()
	f.assertServer(t, "weir")
	log, err := os.ReadFile(f.process.Log)
	check(t, err)
	if strings.Contains(string(log[f.logStart:]), "api/weir is DOWN") {
		t.Fatal("the node has left weir")
	}
}

// isProbe tells the last step of weir's check from the hourly checks of the apiserver's addresses.
func isProbe(r *http.Request) bool { return r.Header.Get("Weir-Status") != "" }

func TestTheCheckIsTheRequestThatWeirAnswersItself(t *testing.T) {
	t.Parallel()
	identity := newIdentity(t, apiserverName)
	// The two forwarders run side by side, as on a node.
	for wanted, variables := range map[string][]string{"certificates": nil, "tokens": {"CLIENTS=tokens"}} {
		weir, apiserver := listen(t, "weir", "127.0.0.1:0", identity), listen(t, "apiserver", "127.0.0.1:0", identity)
		weir.observeChecks(func(r *http.Request) {
			if r.Method != http.MethodGet || r.RequestURI != "/livez?exclude=etcd" || r.UserAgent() != "" ||
				r.Header.Get("Authorization") != "" || r.Header.Get("Weir-Forwarder-Clients") != wanted {
				t.Errorf("the check for %s is %s %s with %v", wanted, r.Method, r.RequestURI, r.Header)
			}
		})
		apiserver.observeChecks(func(r *http.Request) {
			if isProbe(r) {
				t.Error("the apiserver is probed while weir works")
			}
		})
		f := start(t, weir, identity.chain, apiserver.address, newNameServer(t), variables...)
		f.settle(t)
		weir.awaitChecks(t, 5)
		f.assertNeverLeft(t)
	}
}

func TestClientsStayWithWeirThroughAnOutageOfTheApiserver(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*testing.T, *server){
		"refused":            func(_ *testing.T, s *server) { s.stop() },
		"dropped":            func(t *testing.T, s *server) { s.dropDials(t, 100) },
		"hung":               func(_ *testing.T, s *server) { s.setStatus(hang) },
		"behind its gateway": func(_ *testing.T, s *server) { s.setStatus(http.StatusServiceUnavailable) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, quickChecks)
			fail(t, n.apiserver)
			n.weir.setStatus(http.StatusServiceUnavailable)
			// The fourth begins after three have had their result.
			n.weir.awaitChecks(t, 4)
			n.assertNeverLeft(t)
		})
	}
}

func TestTheEndOfAnOutageMovesNoClient(t *testing.T) {
	t.Parallel()
	n := newNode(t, quickChecks)
	// The apiserver responds to the node twice before weir notices that it is back.
	var lock sync.Mutex
	probes := 0
	n.apiserver.observeChecks(func(r *http.Request) {
		lock.Lock()
		defer lock.Unlock()
		if isProbe(r) {
			if probes++; probes == 2 {
				n.weir.setStatus(http.StatusOK)
			}
		}
	})
	n.weir.setStatus(http.StatusServiceUnavailable)
	n.weir.awaitChecks(t, 5)
	n.assertNeverLeft(t)
}

func TestClientsLeaveAWeirThatIsCutOffIfOneAddressOfTheApiserverResponds(t *testing.T) {
	t.Parallel()
	identity, names := newIdentity(t, apiserverName), newNameServer(t)
	weir := listen(t, "weir", "127.0.0.1:0", identity)
	listen(t, "lost", "127.0.0.11:"+weir.port(), identity).dropDials(t, 100)
	// Nothing listens at 127.0.0.12.
	listen(t, "apiserver", "127.0.0.13:"+weir.port(), identity).setStatus(http.StatusUnauthorized)
	names.set("127.0.0.11", "127.0.0.12", "127.0.0.13")
	f := start(t, weir, identity.chain, "apiserver.test:"+weir.port(), names)
	watch := f.settle(t)

	weir.setStatus(http.StatusServiceUnavailable)
	assertEnded(t, watch)
	f.awaitLeaving(t, "weir cannot reach the apiserver")
}

// The C library knows localhost, whose address drops packets. One probe that fails would delay the move by four checks.
func TestTheProbeTriesADeadAddressOnlyOnce(t *testing.T) {
	t.Parallel()
	identity, names := newIdentity(t, apiserverName), newNameServer(t)
	weir, lost := listen(t, "weir", "127.0.0.1:0", identity), listen(t, "lost", "127.0.0.1:0", identity)
	lost.dropDials(t, 100)
	listen(t, "apiserver", "127.0.0.14:"+lost.port(), identity)
	names.set("127.0.0.1", "127.0.0.14")
	f := start(t, weir, identity.chain, "localhost:"+lost.port(), names)
	f.awaitLog(t, `(?s)(probe/apiserver\d administratively READY.*){2}`)
	f.settle(t)

	weir.setStatus(http.StatusServiceUnavailable)
	f.awaitLeaving(t, "weir cannot reach the apiserver")
	log, err := os.ReadFile(f.process.Log)
	check(t, err)
	if _, after, _ := strings.Cut(string(log[f.logStart:]), "weir cannot reach"); strings.Contains(after, "api/weir succeeded") {
		t.Error("a probe took the dead address for an outage")
	}
}

func TestClientsLeaveAWeirThatIsCutOffIfOnlyTheHostsFileHasTheApiserver(t *testing.T) {
	t.Parallel()
	for name, addresses := range map[string][]string{"no name in DNS": nil, "another address in DNS": {"127.0.0.4"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			identity, names := newIdentity(t, apiserverName), newNameServer(t)
			weir, apiserver := listen(t, "weir", "127.0.0.1:0", identity), listen(t, "apiserver", "127.0.0.1:0", identity)
			names.set(addresses...)
			f := start(t, weir, identity.chain, "localhost:"+apiserver.port(), names)
			f.settle(t)
			weir.setStatus(http.StatusServiceUnavailable)
			f.awaitLeaving(t, "weir cannot reach the apiserver")
		})
	}
}

func TestASlowApiserverSendsNoClientBackToAWeirThatIsCutOff(t *testing.T) {
	t.Parallel()
	n := newNode(t, quickChecks)
	n.weir.setStatus(http.StatusServiceUnavailable)
	assertEnded(t, n.open)
	n.apiserver.setStatus(hang)
	n.weir.awaitChecks(t, 5)
	n.assertServer(t, "apiserver")
}

func TestClientsLeaveABrokenWeirEvenIfTheApiserverFailsItsProbe(t *testing.T) {
	t.Parallel()
	foreign := newIdentity(t, apiserverName)
	for name, fault := range map[string]struct {
		cause  func(*server)
		reason string
	}{
		"front-proxy certificate": {func(s *server) { s.setStatus(http.StatusBadGateway) }, "code: 502"},
		"serving certificate":     {func(s *server) { s.behavior.Store(&behavior{foreign, http.StatusOK}) }, "wrong certificate"},
		"hang":                    {func(s *server) { s.setStatus(hang) }, "timeout|no response from weir"},
		"no process":              {func(s *server) { s.stop() }, "no response from weir"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, quickChecks)
			n.apiserver.setStatus(http.StatusServiceUnavailable)
			fault.cause(n.weir)
			n.awaitLeaving(t, fault.reason)
			assertEnded(t, n.open)
			n.assertServer(t, "apiserver")
			log, err := os.ReadFile(n.process.Log)
			check(t, err)
			if strings.Contains(string(log), "certificate") != (name == "serving certificate") {
				t.Error("the log gives a wrong reason")
			}
		})
	}
}

func TestClientsStayWithWeirWhileHalfOfTheDialsFail(t *testing.T) {
	t.Parallel()
	n := newNode(t, rareChecks)
	n.weir.dropDials(t, 50)
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()
	// Without a connection, Go dials once for each of a kubelet's watches.
	var dials sync.WaitGroup
	for range 40 {
		dials.Go(func() {
			if name, _, err := n.watch(ctx); name != "weir" {
				t.Errorf("%q responds: %v", name, err)
			}
		})
	}
	dials.Wait()
	n.assertNeverLeft(t)
}

// With one attempt a check, three checks in a row would almost surely fail before 30 have passed.
func TestTheCheckRetriesADialAsTheClientsDo(t *testing.T) {
	t.Parallel()
	n := newNode(t, quickChecks)
	n.weir.dropDials(t, 50)
	n.weir.awaitChecks(t, 30)
	n.assertNeverLeft(t)
}

// Dials that a Service refuses cost HAProxy a core, unless it makes them with TLS.
func TestAWeirThatIsDownGetsOnlyDirectDials(t *testing.T) {
	t.Parallel()
	n := newNode(t, quickChecks)
	n.weir.setStatus(http.StatusBadGateway)
	n.awaitLeaving(t, "code: 502")
	var requests atomic.Int64
	n.weir.observeChecks(func(r *http.Request) {
		if requests.Add(1); r.Header.Get("Weir-Dial") != "direct" {
			t.Error("the check goes on after its direct request has failed")
		}
	})
	wait.Eventually(t, "three checks", wait.Timeout, func() error {
		if requests.Load() < 3 {
			return errors.New("some are missing")
		}
		return nil
	})
}

func TestOneConnectionFindsThatAllOfWeirIsLost(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(*testing.T, *server){
		"refused": func(_ *testing.T, s *server) { s.stop() },
		"dropped": func(t *testing.T, s *server) { s.dropDials(t, 100) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, rareChecks)
			// Round robin gives this watch to the second of weir's two servers.
			second := n.awaitServer(t, "weir")
			lose(t, n.weir)
			// This connection may end with the others.
			_, _, _ = n.watch(t.Context())
			n.assertServer(t, "apiserver")
			assertEnded(t, n.open)
			assertEnded(t, second)
		})
	}
}
