// An echo server behind a Service.

package corpus

import (
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// backend is an HTTP server behind a Service. The apiservers reach it through an egress selector (HTTP
// CONNECT over a Unix socket), so it can have any pod IP and no other address is ever dialed.
type backend struct {
	// Flags make an apiserver use the socket.
	Flags []string

	dir                string
	connectServer, app http.Server
	tunnels            chan net.Conn // connections for app to accept
	closed             chan struct{}
}

const (
	backendIP   = "10.77.0.1"
	backendPort = 8080
)

func newBackend() (*backend, error) {
	dir, err := os.MkdirTemp("", "weir-backend-")
	if err != nil {
		return nil, err
	}
	b := &backend{dir: dir, tunnels: make(chan net.Conn), closed: make(chan struct{})}
	socket, selector := filepath.Join(dir, "socket"), filepath.Join(dir, "egress.yaml")
	b.Flags = []string{"--egress-selector-config-file", selector}
	const configuration = `{"apiVersion":"apiserver.k8s.io/v1beta1","kind":"EgressSelectorConfiguration","egressSelections":[
		{"name":"cluster","connection":{"proxyProtocol":"HTTPConnect","transport":{"uds":{"udsName":%q}}}}]}`
	if err := os.WriteFile(selector, fmt.Appendf(nil, configuration, socket), 0o600); err != nil {
		return nil, err
	}
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return nil, err
	}
	b.connectServer.Handler, b.app.Handler = http.HandlerFunc(b.handleConnect), http.HandlerFunc(echo)
	go b.connectServer.Serve(listener)
	go b.app.Serve(b)
	return b, nil
}

// handleConnect handles a CONNECT request and hands the connection to app.
func (b *backend) handleConnect(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodConnect || r.URL.Host != fmt.Sprintf("%s:%d", backendIP, backendPort) {
		http.Error(w, "nobody is there", http.StatusBadGateway)
		return
	}
	connection, _, err := w.(http.Hijacker).Hijack()
	if err != nil {
		return
	}
	if _, err := io.WriteString(connection, "HTTP/1.1 200 OK\r\n\r\n"); err != nil {
		return
	}
	select {
	case b.tunnels <- connection:
	case <-b.closed:
		connection.Close()
	}
}

// Accept implements net.Listener for app.
func (b *backend) Accept() (net.Conn, error) {
	select {
	case connection := <-b.tunnels:
		return connection, nil
	case <-b.closed:
		return nil, net.ErrClosed
	}
}

// Close is called once, when app shuts down.
func (b *backend) Close() error {
	close(b.closed)
	return nil
}

func (b *backend) Addr() net.Addr { return &net.UnixAddr{Name: b.dir, Net: "unix"} }

// Shutdown closes everything.
func (b *backend) Shutdown() {
	b.connectServer.Close()
	b.app.Close()
	os.RemoveAll(b.dir)
}

// proxyHeaders are the headers that depend on the proxies a request passed through.
var proxyHeaders = []string{"Via", "X-Forwarded-For"}

// echo returns the request it received. Special paths return an HTML page with links, a redirect or an error.
func echo(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	w.Header().Set("X-Backend", "weir.test")
	switch r.URL.Path {
	case "/page":
		w.Header().Set("Content-Type", "text/html")
		fmt.Fprint(w, `<a href="/next">next</a> <a href="near">near</a> <img src="http://elsewhere.weir.test/a.png">`)
		return
	case "/moved":
		http.Redirect(w, r, "/page", http.StatusFound)
		return
	case "/broken":
		w.WriteHeader(http.StatusTeapot)
	}
	fmt.Fprintf(w, "%s %s %q\n", r.Method, r.RequestURI, body)
	for _, name := range slices.Sorted(maps.Keys(r.Header)) {
		if !slices.Contains(proxyHeaders, name) {
			fmt.Fprintf(w, "%s: %s\n", name, strings.Join(r.Header[name], " | "))
		}
	}
}
