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

	"weir.dev/tests/real/internal/client"
)

// Intercept puts an HTTP middleware between the instance and its relay, for faults that hit single requests. It applies to
// new connections, until the instance restarts or the caller closes the server. Client certificates do not pass through it.
func (i *Instance) Intercept(middleware func(apiserver *httputil.ReverseProxy) http.Handler) (io.Closer, error) {
	server, err := i.cluster.serveReverseProxy(i.Direct(), middleware)
	if err != nil {
		return nil, err
	}
	i.Relay.SetTarget(server.Addr)
	return server, nil
}

// serveReverseProxy serves a middleware around a reverse proxy, with the apiservers' certificate.
func (c *Cluster) serveReverseProxy(upstream client.Endpoint, middleware func(*httputil.ReverseProxy) http.Handler) (*http.Server, error) {
	certificate, err := c.ServerCertificate()
	if err != nil {
		return nil, err
	}
	target, err := url.Parse(upstream.URL)
	if err != nil {
		return nil, err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(upstream.CA)
	discard := log.New(io.Discard, "", 0) // tests cut connections on purpose
	proxy := &httputil.ReverseProxy{
		Rewrite:       func(r *httputil.ProxyRequest) { r.SetURL(target) },
		Transport:     &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true, DisableCompression: true},
		FlushInterval: -1,
		ErrorLog:      discard,
	}
	server := &http.Server{
		Addr:      listener.Addr().String(),
		Handler:   middleware(proxy),
		TLSConfig: &tls.Config{Certificates: []tls.Certificate{certificate}},
		ErrorLog:  discard,
	}
	go server.ServeTLS(listener, "", "")
	return server, nil
}
