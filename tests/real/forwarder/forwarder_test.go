// Package forwarder runs the chart's haproxy.cfg and weir-node.sh between stand-in servers. haproxy must be on PATH. The
// package nodes runs both on real nodes.
package forwarder

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/manual"
	"weir.dev/tests/real/internal/wait"
)

type forwarder struct {
	process *cluster.Process
	socket  string
	// logStart is the length of the log that assertNeverLeft ignores.
	logStart int
}

// The intervals of weir's check. HAProxy also takes `inter` as a limit of the check's connect timeout.
const (
	quickChecks = "inter 200ms fastinter 100ms downinter 100ms"
	rareChecks  = "inter 1h fastinter 100ms downinter 100ms"
)

func start(t *testing.T, weir *server, weirCAs []byte, apiserver string, names *nameServer, variables ...string) forwarder {
	t.Helper()
	return startWithIntervals(t, quickChecks, weir, weirCAs, apiserver, names, variables...)
}

// startWithIntervals runs the configuration with other intervals for weir and DNS, and with a name server of the test in place
// of this machine's.
func startWithIntervals(
	t *testing.T, intervals string, weir *server, weirCAs []byte, apiserver string, names *nameServer, variables ...string,
) forwarder {
	t.Helper()
	config, err := manual.Read("deploy/chart/files/haproxy.cfg")
	check(t, err)
	for old, replacement := range map[string]string{
		"inter 15s fastinter 2s downinter 10s": intervals,
		"timeout resolve 10s":                  "timeout resolve 50ms\n  hold valid 50ms\n  hold nx 50ms",
		"srvtcpka-idle 30s":                    "srvtcpka-idle 1s",
		"srvtcpka-intvl 5s":                    "srvtcpka-intvl 1s",
		"listen api":                           "listen api\n  option log-health-checks",
		"parse-resolv-conf":                    "nameserver test " + names.LocalAddr().String(),
	} {
		if !strings.Contains(config, old) {
			t.Fatalf("haproxy.cfg lacks %q", old)
		}
		config = strings.Replace(config, old, replacement, 1)
	}
	// The names of the forwarder's abstract sockets contain this path, and t.TempDir would make them too long.
	dir, err := os.MkdirTemp("", "")
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	check(t, os.WriteFile(filepath.Join(dir, "haproxy.cfg"), []byte(config), 0o600))
	check(t, os.WriteFile(filepath.Join(dir, "ca.crt"), weirCAs, 0o600))

	f := forwarder{socket: filepath.Join(dir, "s")}
	command := exec.Command("haproxy", "-db", "-f", filepath.Join(dir, "haproxy.cfg"))
	// RES_OPTIONS keeps the C library to /etc/hosts.
	command.Env = []string{"LISTEN=" + f.socket, "WEIR=" + weir.address, "WEIR_CA=" + filepath.Join(dir, "ca.crt"),
		"APISERVER=" + apiserver, "RES_OPTIONS=attempts:0"}
	command.Env = append(command.Env, variables...)
	f.process, err = cluster.StartProcess("haproxy", dir, command)
	check(t, err)
	t.Cleanup(func() {
		if f.process.Kill(); t.Failed() {
			t.Log(f.process.Tail())
		}
	})
	return f
}

// watch opens a response that does not end, and returns it with the name of its server. It accepts any certificate, so that
// only the forwarder decides.
func (f forwarder) watch(ctx context.Context) (string, io.ReadCloser, error) {
	transport := &http.Transport{
		DialContext:     func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", f.socket) },
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://forwarder/watch", nil)
	if err != nil {
		return "", nil, err
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return "", nil, err
	}
	return response.Header.Get("Server"), response.Body, nil
}

// awaitServer waits until a new connection leads to the server, and returns its open response.
func (f forwarder) awaitServer(t *testing.T, wanted string) (body io.ReadCloser) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*wait.Timeout)
	t.Cleanup(cancel)
	wait.Eventually(t, "a connection to "+wanted, wait.Timeout, func() (err error) {
		var name string
		if name, body, err = f.watch(ctx); err == nil && name != wanted {
			body.Close()
			return fmt.Errorf("%s responds", name)
		}
		return err
	})
	return body
}

// assertServer makes one attempt, since a client that retried would find a working address by chance.
func (f forwarder) assertServer(t *testing.T, wanted ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()
	if name, _, err := f.watch(ctx); !slices.Contains(wanted, name) {
		t.Fatalf("%q responds, and not one of %q: %v", name, wanted, err)
	}
}

func (f forwarder) awaitLog(t *testing.T, pattern string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()
	_, err := f.process.AwaitOutput(ctx, pattern)
	check(t, err)
}

// awaitTakenOut connects until the forwarder has taken so many of the apiserver's servers out.
func (f forwarder) awaitTakenOut(t *testing.T, count int) {
	t.Helper()
	takenOut := regexp.MustCompile(`fallback/apiserver\d is DOWN`)
	wait.Eventually(t, "the end of the dead addresses", wait.Timeout, func() error {
		if _, body, err := f.watch(t.Context()); err == nil {
			body.Close()
		}
		log, err := os.ReadFile(f.process.Log)
		check(t, err)
		if found := len(takenOut.FindAll(log, -1)); found < count {
			return fmt.Errorf("%d of %d servers are down", found, count)
		}
		return nil
	})
}

// brokenWeir fails its checks. The apiservers of a test take its port, each at an address that no other test has, so that no
// other socket gets the place of a stopped apiserver.
func brokenWeir(t *testing.T, identity identity) *server {
	t.Helper()
	weir := listen(t, "weir", "127.0.0.1:0", identity)
	weir.behavior.Store(&behavior{identity, http.StatusBadGateway})
	return weir
}

func assertEnded(t *testing.T, watch io.Reader) {
	t.Helper()
	if _, err := io.ReadAll(watch); os.IsTimeout(err) {
		t.Fatal("the connection to the other server stays open")
	}
}

func TestClientsLeaveAServerThatIsNoWorkingWeirAndReturn(t *testing.T) {
	t.Parallel()
	own, misnamed, foreign := newIdentity(t, apiserverName), newIdentity(t, "weir.test"), newIdentity(t, apiserverName)
	weir, apiserver := listen(t, "weir", "127.0.0.1:0", own), listen(t, "apiserver", "127.0.0.1:0", foreign)
	f := start(t, weir, append(own.chain, misnamed.chain...), apiserver.address, newNameServer(t))

	// Any status up to 500 counts as a working weir.
	for _, step := range []struct {
		fault           string
		broken, working behavior
	}{
		{"another CA", behavior{foreign, http.StatusOK}, behavior{own, http.StatusOK}},
		{"another name", behavior{misnamed, http.StatusOK}, behavior{own, http.StatusUnauthorized}},
		{"cut off", behavior{own, http.StatusServiceUnavailable}, behavior{own, http.StatusInternalServerError}},
		{"a rejected front-proxy certificate", behavior{own, http.StatusBadGateway}, behavior{own, http.StatusOK}},
		{"a timeout upstream", behavior{own, http.StatusGatewayTimeout}, behavior{own, http.StatusOK}},
	} {
		t.Log(step.fault)
		watch := f.awaitServer(t, "weir")
		weir.behavior.Store(&step.broken)
		assertEnded(t, watch)
		watch = f.awaitServer(t, "apiserver")
		weir.behavior.Store(&step.working)
		assertEnded(t, watch)
	}
	f.awaitServer(t, "weir")
}

func TestTheFallbackFollowsANameThatDidNotResolveAtTheStart(t *testing.T) {
	t.Parallel()
	identity, names := newIdentity(t, apiserverName), newNameServer(t)
	weir, first := listen(t, "weir", "127.0.0.1:0", identity), listen(t, "first", "127.0.0.2:0", identity)
	listen(t, "second", "127.0.0.3:"+first.port(), identity)
	f := start(t, weir, identity.chain, "apiserver.test:"+first.port(), names)
	f.awaitServer(t, "weir")

	weir.behavior.Store(&behavior{identity, http.StatusBadGateway})
	names.set("127.0.0.2")
	f.awaitServer(t, "first")
	names.set("127.0.0.3")
	f.awaitServer(t, "second")
}

func TestTheFallbackUsesTheHostsFileWhateverDNSSays(t *testing.T) {
	t.Parallel()
	identity, names := newIdentity(t, apiserverName), newNameServer(t)
	weir, apiserver := listen(t, "weir", "127.0.0.1:0", identity), listen(t, "apiserver", "127.0.0.1:0", identity)
	// On a machine with IPv6, the C library may prefer ::1 for localhost, where the apiserver does not listen.
	weir.behavior.Store(&behavior{identity, http.StatusBadGateway})
	f := start(t, weir, identity.chain, "localhost:"+apiserver.port(), names)
	f.awaitLog(t, `api/weir is DOWN`)
	// So far the name is only in /etc/hosts.
	f.assertServer(t, "apiserver")

	// Nothing listens at this address.
	names.set("127.0.0.4")
	f.awaitLog(t, `fallback/apiserver\d administratively READY`)
	f.assertServer(t, "apiserver")

	names.set()
	f.awaitLog(t, `(?s)administratively READY.*fallback/apiserver\d [^\n]*maintenance`)
	f.assertServer(t, "apiserver")
}

func TestTheFallbackReachesAnIPv6Address(t *testing.T) {
	t.Parallel()
	probe, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Skip("this machine has no IPv6")
	}
	probe.Close()
	identity := newIdentity(t, apiserverName)
	apiserver := listen(t, "apiserver", "[::1]:0", identity)
	start(t, brokenWeir(t, identity), identity.chain, apiserver.address, newNameServer(t)).awaitServer(t, "apiserver")
}

func TestAServerThatVanishesEndsItsClientsConnections(t *testing.T) {
	t.Parallel()
	n := newNode(t, rareChecks)
	n.weir.dropOpenConnections(t)
	assertEnded(t, n.open)
	n.assertNeverLeft(t)
}

func TestTheFallbackUsesEveryAddressOfTheNameButADeadOne(t *testing.T) {
	t.Parallel()
	identity, names := newIdentity(t, apiserverName), newNameServer(t)
	weir := brokenWeir(t, identity)
	addresses := []string{"127.0.0.5", "127.0.0.6", "127.0.0.7"}
	first := listen(t, addresses[0], addresses[0]+":"+weir.port(), identity)
	for _, address := range addresses[1:] {
		listen(t, address, address+":"+weir.port(), identity)
	}
	names.set(addresses...)
	f := start(t, weir, identity.chain, "apiserver.test:"+weir.port(), names)
	for _, address := range addresses {
		f.awaitServer(t, address).Close()
	}

	first.stop()
	f.awaitTakenOut(t, 1)
	for range 40 {
		f.assertServer(t, addresses[1:]...)
	}

	// Only a check can bring this address back, since the C library does not know the name.
	listen(t, "restarted", first.address, identity)
	f.awaitServer(t, "restarted")
}

func TestTheOnlyAddressNeedsNoCheckAfterARestart(t *testing.T) {
	t.Parallel()
	identity := newIdentity(t, apiserverName)
	weir := brokenWeir(t, identity)
	apiserver := listen(t, "apiserver", "127.0.0.8:"+weir.port(), identity)
	f := start(t, weir, identity.chain, apiserver.address, newNameServer(t))
	f.awaitServer(t, "apiserver")

	apiserver.stop()
	// All servers of the template have this address.
	f.awaitTakenOut(t, 5)
	if name, _, err := f.watch(t.Context()); err == nil {
		t.Fatalf("%s responds while the apiserver is down", name)
	}
	listen(t, "restarted", apiserver.address, identity)
	f.assertServer(t, "restarted")
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
