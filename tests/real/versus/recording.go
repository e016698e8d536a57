// A replay server, the baseline for storms.

package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"sync"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
)

// recording is a server that replays its source's first response for each path, without authorization.
type recording struct {
	source *client.Client
	bodies sync.Map // by path, func() ([]byte, error)
	turns  chan struct{}
}

// record serves a recording of an endpoint over TLS and HTTP/2, with the apiserver's certificate.
func (p *plane) record(endpoint client.Endpoint) (recorded client.Endpoint, end func(), err error) {
	certificate, err := p.ServerCertificate()
	if err != nil {
		return recorded, nil, err
	}
	source := client.New(endpoint, cluster.AdminToken, "weir-bench/recording")
	server := httptest.NewUnstartedServer(&recording{source: source, turns: make(chan struct{}, 64)})
	server.EnableHTTP2, server.TLS = true, &tls.Config{Certificates: []tls.Certificate{certificate}, SessionTicketsDisabled: true}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	return client.Endpoint{URL: server.URL, CA: p.A.Direct().CA}, func() { server.Close(); source.Close() }, nil
}

func (r *recording) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	path := request.URL.RequestURI()
	once, _ := r.bodies.LoadOrStore(path, sync.OnceValues(func() ([]byte, error) { return r.read(request.Context(), path) }))
	body, err := once.(func() ([]byte, error))()
	if err != nil {
		r.bodies.Delete(path)
		http.Error(w, err.Error(), http.StatusTooManyRequests)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(body) // the client reports a failed response
}

// read reads a list to its end, or a WatchList to the end of its initial events.
func (r *recording) read(ctx context.Context, path string) (body []byte, err error) {
	r.turns <- struct{}{}
	defer func() { <-r.turns }()
	response, err := r.source.Open(ctx, client.Request{Path: path})
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, errors.New(response.Status)
	}
	for lines := bufio.NewReader(response.Body); err == nil; {
		var line []byte
		line, err = lines.ReadBytes('\n')
		body = append(body, line...)
		if err == io.EOF || bytes.Contains(line, []byte("k8s.io/initial-events-end")) {
			return body, nil
		}
	}
	return nil, err
}
