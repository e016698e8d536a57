// The stand-ins for weir, the apiserver and DNS.

package forwarder

import (
	"bytes"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"sync/atomic"
	"testing"

	"k8s.io/client-go/util/cert"
)

const apiserverName = "kubernetes.default.svc"

// identity is a certificate from a CA of its own, which is in the chain.
type identity struct {
	pair  tls.Certificate
	chain []byte
}

func newIdentity(t *testing.T, name string) identity {
	t.Helper()
	chain, key, err := cert.GenerateSelfSignedCertKey(name, nil, nil)
	check(t, err)
	pair, err := tls.X509KeyPair(chain, key)
	check(t, err)
	return identity{pair, chain}
}

type behavior struct {
	identity identity
	livez    int
}

// server responds to /livez with a status, and to any other path with its name and a body that does not end.
type server struct {
	address  string
	behavior atomic.Pointer[behavior]
	stop     func()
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
	listener, err := tls.Listen("tcp", address, &tls.Config{
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &s.behavior.Load().identity.pair, nil },
	})
	check(t, err)
	s.address = listener.Addr().String()
	running := &http.Server{ErrorLog: log.New(io.Discard, "", 0), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/livez" {
			w.WriteHeader(s.behavior.Load().livez)
			return
		}
		w.Header().Set("Server", name)
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})}
	go running.Serve(onlyTLS{listener})
	s.stop = func() { running.Close() }
	t.Cleanup(s.stop)
	return s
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
