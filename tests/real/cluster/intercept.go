// HTTP middleware in front of an apiserver.

package cluster

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"

	"weir.dev/tests/real/client"
)

// Relayed is the instance's endpoint as weir sees it. Unlike Direct, it survives a restart of the instance.
func (i *Instance) Relayed() client.Endpoint { return i.behindRelay() }

// Intercept puts an HTTP middleware between the instance and its relay, for faults that hit single requests. It applies to
// new connections, until the instance restarts or the caller closes the server. Client certificates do not pass through it.
func (i *Instance) Intercept(middleware func(apiserver http.Handler) http.Handler) (io.Closer, error) {
	certificate, err := i.cluster.ServerCertificate()
	if err != nil {
		return nil, err
	}
	target, err := url.Parse(i.Direct().URL)
	if err != nil {
		return nil, err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(i.cluster.pki.ca)
	discard := log.New(io.Discard, "", 0) // tests cut connections on purpose
	apiserver := &httputil.ReverseProxy{
		Rewrite:       func(r *httputil.ProxyRequest) { r.SetURL(target) },
		Transport:     &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true, DisableCompression: true},
		FlushInterval: -1,
		ErrorLog:      discard,
	}
	server := &http.Server{
		Handler:   middleware(apiserver),
		TLSConfig: &tls.Config{Certificates: []tls.Certificate{certificate}},
		ErrorLog:  discard,
	}
	go server.ServeTLS(listener, "", "")
	i.Relay.Pin(listener.Addr().String())
	return server, nil
}
