// The stand-ins for weir, the apiserver and DNS.

package forwarder

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/client-go/util/cert"

	"weir.dev/tests/real/internal/wait"
)

const apiserverName = "kubernetes.default.svc"

// identity is a certificate that is its own CA.
type identity struct {
	pair  tls.Certificate
	chain []byte
}

// newIdentity uses ECDSA, since handshakes with RSA would make the frequent checks time out on a busy machine.
func newIdentity(t *testing.T, name string) identity {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	certificate, err := cert.NewSelfSignedCACert(cert.Config{CommonName: name, NotBefore: time.Now().Add(-time.Hour)}, key)
	check(t, err)
	chain, err := cert.EncodeCertificates(certificate)
	check(t, err)
	return identity{tls.Certificate{Certificate: [][]byte{certificate.Raw}, PrivateKey: key}, chain}
}

// hang is the status of a server that does not respond to /livez.
const hang = 0

type behavior struct {
	identity identity
	livez    int
}

// server responds to /livez with a status, and to any other path with its name and a body that does not end.
type server struct {
	address  string
	behavior atomic.Pointer[behavior]
	stop     func()
	socket   *net.TCPListener
	// open has the accepted connections as its keys.
	open sync.Map
	// checks counts the requests for /livez, and onCheck sees each before its response.
	checks  atomic.Int64
	onCheck atomic.Pointer[func(*http.Request)]
}

// onlyTLS hides the type of its connections, so that net/http does not answer plain HTTP with 400. A load balancer in front
// of the apiserver need not do so.
type onlyTLS struct{ net.Listener }

func (l onlyTLS) Accept() (net.Conn, error) {
	connection, err := l.Listener.Accept()
	return struct{ net.Conn }{connection}, err
}

func listen(t *testing.T, name, address string, identity identity) *server {
	t.Helper()
	s := &server{}
	s.behavior.Store(&behavior{identity, http.StatusOK})
	// Multipath TCP, which Go's listeners use by default, takes no socket filter.
	var config net.ListenConfig
	config.SetMultipathTCP(false)
	socket, err := config.Listen(t.Context(), "tcp", address)
	check(t, err)
	s.socket = socket.(*net.TCPListener)
	listener := tls.NewListener(socket, &tls.Config{
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &s.behavior.Load().identity.pair, nil },
	})
	s.address = listener.Addr().String()
	running := &http.Server{ErrorLog: log.New(io.Discard, "", 0), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/livez" {
			s.respondToCheck(w, r)
			return
		}
		w.Header().Set("Server", name)
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})}
	running.ConnState = func(connection net.Conn, state http.ConnState) {
		if state == http.StateNew {
			s.open.Store(connection.(struct{ net.Conn }).Conn.(*tls.Conn).NetConn(), nil)
		}
	}
	go running.Serve(onlyTLS{listener})
	s.stop = func() { running.Close() }
	t.Cleanup(s.stop)
	return s
}

func (s *server) respondToCheck(w http.ResponseWriter, r *http.Request) {
	if observe := s.onCheck.Load(); observe != nil {
		(*observe)(r)
	}
	status := s.behavior.Load().livez
	// While weir is down, each check begins with a further request.
	if r.Header.Get("Weir-Dial") == "" {
		s.checks.Add(1)
	}
	if status != hang {
		w.WriteHeader(status)
		return
	}
	<-r.Context().Done()
}

func (s *server) setStatus(livez int) {
	s.behavior.Store(&behavior{s.behavior.Load().identity, livez})
}

func (s *server) observeChecks(observe func(*http.Request)) { s.onCheck.Store(&observe) }

// awaitChecks waits for so many further checks.
func (s *server) awaitChecks(t *testing.T, count int64) {
	t.Helper()
	wanted := s.checks.Load() + count
	wait.Eventually(t, "the forwarder's checks", wait.Timeout, func() error {
		if got := s.checks.Load(); got < wanted {
			return fmt.Errorf("%d are missing", wanted-got)
		}
		return nil
	})
}

// dropDials drops this percentage of the SYN packets at random, as a Service does that has lost a node. Unlike a firewall, a
// socket filter needs no privilege.
func (s *server) dropDials(t *testing.T, percent uint32) {
	t.Helper()
	// The offset of the flags in the TCP header, the flag SYN, and SKF_AD_OFF + SKF_AD_RANDOM.
	const flags, syn, random = 13, 2, 0xfffff000 + 56
	program := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: flags},
		{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: syn, Jf: 4},
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: random},
		{Code: unix.BPF_ALU | unix.BPF_MOD | unix.BPF_K, K: 100},
		{Code: unix.BPF_JMP | unix.BPF_JGE | unix.BPF_K, K: percent, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},
		{Code: unix.BPF_RET | unix.BPF_K, K: math.MaxUint32},
	}
	check(t, attachFilter(s.socket, program))
}

// dropOpenConnections drops all packets of the connections so far, as a machine does that has lost its power.
func (s *server) dropOpenConnections(t *testing.T) {
	t.Helper()
	for key := range s.open.Range {
		// The server's own keepalives would show the forwarder that it lives.
		connection := key.(*net.TCPConn)
		err := errors.Join(connection.SetKeepAlive(false), attachFilter(connection, []unix.SockFilter{{Code: unix.BPF_RET | unix.BPF_K, K: 0}}))
		if !errors.Is(err, net.ErrClosed) {
			check(t, err)
		}
	}
}

func attachFilter(socket syscall.Conn, program []unix.SockFilter) error {
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	controlErr := raw.Control(func(fd uintptr) {
		filter := unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
		err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &filter)
	})
	return errors.Join(controlErr, err)
}

func (s *server) port() string {
	_, port, _ := net.SplitHostPort(s.address)
	return port
}

// nameServer gives every name the same IPv4 addresses. While it has none, no name exists.
type nameServer struct {
	net.PacketConn
	addresses atomic.Pointer[[]string]
}

func (s *nameServer) set(addresses ...string) { s.addresses.Store(&addresses) }

func newNameServer(t *testing.T) *nameServer {
	t.Helper()
	connection, err := net.ListenPacket("udp", "127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { connection.Close() })
	s := &nameServer{PacketConn: connection}
	s.set()
	go func() {
		query := make([]byte, 512)
		for {
			length, peer, err := s.ReadFrom(query)
			if err != nil {
				return
			}
			// The client repeats a query whose response is lost.
			_, _ = s.WriteTo(s.respond(query[:length]), peer)
		}
	}()
	return s
}

// respond follows RFC 1035, section 4.1.
func (s *nameServer) respond(query []byte) []byte {
	const headerLength, typeA, nameError = 12, 1, 3
	nameEnd := headerLength + bytes.IndexByte(query[headerLength:], 0) + 1
	question := query[headerLength : nameEnd+4]
	var code, answers byte
	var answer []byte
	if addresses := *s.addresses.Load(); len(addresses) == 0 {
		code = nameError
	} else if query[nameEnd+1] == typeA {
		answers = byte(len(addresses))
		for _, address := range addresses {
			// A pointer to the question's name, the type, the class IN, a TTL of 0, and the length of the address.
			answer = append(answer, 0xc0, headerLength, 0, typeA, 0, 1, 0, 0, 0, 0, 0, 4)
			answer = append(answer, net.ParseIP(address).To4()...)
		}
	}
	header := []byte{query[0], query[1], 0x81, 0x80 | code, 0, 1, 0, answers, 0, 0, 0, 0}
	return append(append(header, question...), answer...)
}
