// The proxy between one member and its server.

package sharding

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/sharding/internal/history"
)

// The sharded resources of the recording members.
const (
	primaries = "configmaps"
	children  = "secrets"
)

// proxy records a member's requests and injects faults.
type proxy struct {
	t      testing.TB
	url    string
	data   *client.Client
	leases *client.Client
	faults faults

	// isCut leaves requests for the Lease unanswered. Watches and writes continue, so only the deadline can stop the member.
	isCut atomic.Bool
	// isDown breaks every request, and each watch at its next event.
	isDown atomic.Bool
	// delaysChange holds back the next change of the table until the member has given up and sends it again.
	delaysChange atomic.Bool

	mutex   sync.Mutex
	traffic traffic
	delayed *leaseRequest
}

// faults are the faults that a proxy has from its start.
type faults struct {
	// childLists holds back lists of children until it is closed.
	childLists chan struct{}
	// converts holds back all requests for LimitRanges until it is closed.
	converts chan struct{}
	// lagsAt is the revision of a lagging watch cache: it answers lists at resourceVersion=0, and watches deliver nothing
	// until caughtUp is closed.
	lagsAt   string
	caughtUp chan struct{}
}

// traffic is the record of a proxy.
type traffic struct {
	tables       []history.Table
	leaseGets    int
	leasePatches int
	slowestLease time.Duration
	// delayedStatus is the server's answer to the delayed change.
	delayedStatus int
	// Writes to other resources than Leases, by the recording reconciler and by any other code.
	reconcilerWrites int
	otherWrites      int
	reads            []read
	watches          map[string]int // open now, by resource
	received         int            // body bytes of lists and watches, compressed if the server has done that
}

// read is a list or a watch of a sharded resource.
type read struct {
	resource    string
	isWatch     bool
	hasSelector bool
	revision    string
	status      int
	fromMirror  bool
}

type leaseRequest struct {
	client.Request
	sent time.Time
}

func startProxy(t testing.TB, upstream client.Endpoint, faults faults) *proxy {
	certificate, err := plane.ServerCertificate()
	must(t, err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	p := &proxy{
		t:       t,
		url:     "https://" + listener.Addr().String(),
		data:    client.New(upstream, "", "weir-suite/member"),
		leases:  client.New(upstream, "", "weir-suite/member"),
		faults:  faults,
		traffic: traffic{watches: map[string]int{}},
	}
	server := &http.Server{
		Handler:   p,
		TLSConfig: &tls.Config{Certificates: []tls.Certificate{certificate}},
		ErrorLog:  log.New(io.Discard, "", 0), // members are killed on purpose
	}
	go server.ServeTLS(listener, "", "")
	t.Cleanup(func() {
		server.Close()
		p.data.Close()
		p.leases.Close()
	})
	return p
}

func (p *proxy) record(change func(*traffic)) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	change(&p.traffic)
}

func (p *proxy) recorded() (copied traffic) {
	p.record(func(t *traffic) {
		copied = *t
		copied.watches = maps.Clone(t.watches)
	})
	return copied
}

func (p *proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil || p.isDown.Load() {
		panic(http.ErrAbortHandler)
	}
	request := client.Request{Method: r.Method, Path: r.URL.RequestURI(), Body: body, Header: r.Header.Clone()}
	resource := path.Base(r.URL.Path)
	if p.faults.converts != nil && resource == "limitranges" {
		block(r, p.faults.converts)
	}
	switch {
	case strings.Contains(r.URL.Path, "/leases"):
		// The proxy reads these responses.
		request.Header.Del("Accept-Encoding")
		p.serveLease(w, r, leaseRequest{request, time.Now()})
	case r.Method == http.MethodGet && (resource == primaries || resource == children):
		p.serveRead(w, r, request)
	default:
		p.record(func(t *traffic) {
			if r.URL.Query().Get("fieldManager") == "reconciler" {
				t.reconcilerWrites++
			} else if r.Method != http.MethodGet {
				t.otherWrites++
			}
		})
		response := p.open(w, r, request)
		defer response.Body.Close()
		stream(w, response.Body, func(int) {})
	}
}

// open forwards a request, and the response's header.
func (p *proxy) open(w http.ResponseWriter, r *http.Request, request client.Request) *http.Response {
	response, err := p.data.Open(r.Context(), request)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	maps.Copy(w.Header(), response.Header)
	w.WriteHeader(response.StatusCode)
	w.(http.Flusher).Flush()
	return response
}

// stream forwards a body as it arrives, and reports the size of each piece.
func stream(w http.ResponseWriter, body io.Reader, count func(int)) {
	buffer := make([]byte, 32<<10)
	for {
		n, err := body.Read(buffer)
		count(n)
		w.Write(buffer[:n])
		w.(http.Flusher).Flush()
		if err == io.EOF {
			return
		}
		if err != nil {
			panic(http.ErrAbortHandler)
		}
	}
}

// block waits until a channel is closed. It drops the request if the member gives up first.
func block(r *http.Request, until chan struct{}) {
	select {
	case <-until:
	case <-r.Context().Done():
		panic(http.ErrAbortHandler)
	}
}

func (p *proxy) serveRead(w http.ResponseWriter, r *http.Request, request client.Request) {
	query := r.URL.Query()
	seen := read{
		resource:    path.Base(r.URL.Path),
		isWatch:     query.Has("watch"),
		hasSelector: query.Get("shardSelector") != "",
		revision:    query.Get("resourceVersion"),
	}
	if p.faults.childLists != nil && seen.resource == children {
		block(r, p.faults.childLists)
	}
	if p.faults.lagsAt != "" && !seen.isWatch && seen.revision == "0" {
		query.Set("resourceVersion", p.faults.lagsAt)
		query.Set("resourceVersionMatch", "Exact")
		request.Path = r.URL.Path + "?" + query.Encode()
	}
	response := p.open(w, r, request)
	defer response.Body.Close()
	seen.status, seen.fromMirror = response.StatusCode, client.FromMirror(response.Header)
	p.record(func(t *traffic) { t.reads = append(t.reads, seen) })
	if seen.isWatch && seen.status == http.StatusOK {
		p.record(func(t *traffic) { t.watches[seen.resource]++ })
		defer p.record(func(t *traffic) { t.watches[seen.resource]-- })
		if p.faults.caughtUp != nil {
			block(r, p.faults.caughtUp)
		}
	}
	stream(w, response.Body, func(n int) {
		if p.isDown.Load() {
			panic(http.ErrAbortHandler)
		}
		p.record(func(t *traffic) { t.received += n })
	})
}

func (p *proxy) serveLease(w http.ResponseWriter, r *http.Request, request leaseRequest) {
	if p.isCut.Load() {
		block(r, nil)
	}
	p.record(func(t *traffic) {
		if r.Method == http.MethodGet {
			t.leaseGets++
		} else {
			t.leasePatches++
		}
	})
	if p.delaysChange.Load() && request.changesTable() {
		p.delay(r, request)
	}
	response := p.sendLease(request)
	p.record(func(t *traffic) { t.slowestLease = max(t.slowestLease, time.Since(request.sent)) })
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(response.Status)
	w.Write(response.Body)
}

// delay never answers the first change of the table, and applies it just before the second.
func (p *proxy) delay(r *http.Request, request leaseRequest) {
	p.mutex.Lock()
	first := p.delayed
	p.delayed = &request
	p.mutex.Unlock()
	if first == nil {
		// At the quick scale a timeout would bring a member on a loaded machine too near its deadline.
		if modes.IsLong() {
			<-r.Context().Done()
		}
		panic(http.ErrAbortHandler)
	}
	p.delaysChange.Store(false)
	status := p.sendLease(*first).Status
	p.record(func(t *traffic) { t.delayedStatus = status })
}

func (p *proxy) hasDelayed() bool {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	return p.delayed != nil
}

// sendLease completes a request even if the member is gone, so that no table is missing from the record.
func (p *proxy) sendLease(request leaseRequest) client.Response {
	request.Header.Set("Accept", "application/json")
	response, err := p.leases.Send(context.Background(), request.Request)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	if response.Status == http.StatusOK && request.changesTable() {
		table, err := history.ParseLease(response.Body)
		if err != nil {
			p.t.Errorf("a member wrote a malformed table: %v", err)
		}
		table.Author, table.Sent, table.Answered = request.author(), request.sent, time.Now()
		p.record(func(t *traffic) { t.tables = append(t.tables, table) })
	}
	return response
}

type operation struct{ Op, Path string }

// operations is empty unless the request is a patch that may be applied.
func (r leaseRequest) operations() (patch []operation) {
	if r.Method != http.MethodPatch || strings.Contains(r.Path, "dryRun") || json.Unmarshal(r.Body, &patch) != nil {
		return nil
	}
	return patch
}

func (r leaseRequest) changesTable() bool {
	return slices.ContainsFunc(r.operations(), func(o operation) bool { return o.Op != "test" && strings.HasSuffix(o.Path, "weir.dev~1slots") })
}

// author returns the member whose heartbeat the patch renews.
func (r leaseRequest) author() string {
	for _, o := range r.operations() {
		if _, name, found := strings.Cut(o.Path, "heartbeat.weir.dev~1"); found && o.Op == "add" {
			return name
		}
	}
	return ""
}
