// A replay server, the baseline for storms.

package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"sync"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// replayer repeats its source's first response for each path, without authorization.
type replayer struct {
	source   *client.Client
	bodies   sync.Map // by path, func() ([]byte, error)
	inFlight chan struct{}
}

// startReplay serves a replayer over TLS and HTTP/2, with the apiserver's certificate.
func (b *testbed) startReplay(source client.Endpoint) (endpoint client.Endpoint, stop func(), err error) {
	certificate, err := b.ServerCertificate()
	if err != nil {
		return endpoint, nil, err
	}
	handler := &replayer{source: newClient(source, cluster.AdminToken), inFlight: make(chan struct{}, 64)}
	server := httptest.NewUnstartedServer(handler)
	server.EnableHTTP2, server.TLS = true, &tls.Config{Certificates: []tls.Certificate{certificate}, SessionTicketsDisabled: true}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	return client.Endpoint{URL: server.URL, CA: b.A.Direct().CA}, func() { server.Close(); handler.source.Close() }, nil
}

func (r *replayer) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	path := request.URL.RequestURI()
	once, _ := r.bodies.LoadOrStore(path, sync.OnceValues(func() ([]byte, error) { return r.record(request.Context(), path) }))
	body, err := once.(func() ([]byte, error))()
	if err != nil {
		r.bodies.Delete(path)
		http.Error(w, err.Error(), http.StatusTooManyRequests)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(body) // the client reports a failed response
}

// record reads a list to its end, or a WatchList to the end of its initial events.
func (r *replayer) record(ctx context.Context, path string) (body []byte, err error) {
	r.inFlight <- struct{}{}
	defer func() { <-r.inFlight }()
	response, err := open(ctx, r.source, path, nil)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	for lines := bufio.NewReader(response.Body); err == nil; {
		var line []byte
		line, err = lines.ReadBytes('\n')
		body = append(body, line...)
		if err == io.EOF || bytes.Contains(line, initialEventsEnd) {
			return body, nil
		}
	}
	return nil, err
}
