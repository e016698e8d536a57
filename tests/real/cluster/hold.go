// A reverse proxy that stalls selected watches.

package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync"
)

// Holder is a reverse proxy in front of an instance that can stall selected watches. Lists then run ahead of
// watches on the same connection, which a TCP relay cannot arrange.
type Holder struct {
	instance *Instance
	takes    func(path string) bool
	server   *http.Server

	mu    sync.Mutex
	held  chan struct{} // closed to resume the watches; nil while they are not stalled
	bytes int           // total bytes stalled
}

// Hold starts a Holder for watches whose path matches takes, and cuts the relay's connections so that clients
// reconnect through it.
func (i *Instance) Hold(takes func(path string) bool) (*Holder, error) {
	file := i.cluster.pki.file
	certificate, err := tls.LoadX509KeyPair(file("server.crt"), file("server.key"))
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
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(i.cluster.pki.ca)
	h := &Holder{instance: i, takes: takes}
	quiet := log.New(io.Discard, "", 0) // connections are cut on purpose
	h.server = &http.Server{
		ErrorLog:  quiet,
		TLSConfig: &tls.Config{Certificates: []tls.Certificate{certificate}},
		Handler: &httputil.ReverseProxy{
			Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) },
			Transport: &http.Transport{
				TLSClientConfig: &tls.Config{RootCAs: pool}, ForceAttemptHTTP2: true, DisableCompression: true,
			},
			ModifyResponse: h.wrap,
			FlushInterval:  -1,
			ErrorLog:       quiet,
		},
	}
	go h.server.ServeTLS(listener, "", "")
	i.Relay.Pin(listener.Addr().String())
	i.Relay.Cut()
	return h, nil
}

// Silence stalls or resumes the selected watches.
func (h *Holder) Silence(silent bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case silent && h.held == nil:
		h.held = make(chan struct{})
	case !silent && h.held != nil:
		close(h.held)
		h.held = nil
	}
}

// Held returns the number of bytes stalled so far.
func (h *Holder) Held() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.bytes
}

// Close resumes the watches and routes the relay directly to the instance again.
func (h *Holder) Close() {
	h.Silence(false)
	h.instance.Relay.Pin(h.instance.address)
	h.instance.Relay.Cut()
	h.server.Close()
}

func (h *Holder) wrap(response *http.Response) error {
	request := response.Request
	if request.URL.Query().Has("watch") && h.takes(request.URL.Path) {
		response.Body = heldBody{response.Body, request.Context(), h}
	}
	return nil
}

// await blocks while the watches are stalled, or until ctx is done. It counts n bytes if it blocks.
func (h *Holder) await(ctx context.Context, n int) {
	h.mu.Lock()
	held := h.held
	if held != nil {
		h.bytes += n
	}
	h.mu.Unlock()
	if held == nil {
		return
	}
	select {
	case <-held:
	case <-ctx.Done():
	}
}

type heldBody struct {
	io.ReadCloser
	request context.Context
	holder  *Holder
}

func (b heldBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.holder.await(b.request, n)
	return n, err
}
