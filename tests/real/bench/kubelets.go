// The kubelet scenario.

package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"weir.dev/tests/real/client"
)

const (
	// markLimit is the timeout for a WatchList to finish its initial events.
	markLimit = 30 * time.Second
	// streamsEach is the number of streams per connection, the apiserver's limit.
	streamsEach = 100
	// held is how long all streams stay open after the last one has synced.
	held = 2 * time.Second
	// settling is the idle time after a run's streams are closed.
	settling = 3 * time.Second
)

// endMark identifies the initial-events-end bookmark.
var endMark = []byte(`"k8s.io/initial-events-end":"true"`)

// kubelets is one run: single-object WatchLists that are opened at a steady rate and kept open.
type kubelets struct {
	settings
	atWeir bool
	agent  string

	mu       sync.Mutex
	marks    []time.Duration // time to sync, from the scheduled start
	answered map[string]int
	failed   map[string]int
	early    int // streams that the server ended early

	began, ended time.Time // first request and last sync
	used         spent
	asked        asked
}

func newKubelets(s settings, atWeir bool) *kubelets {
	place := "upstream"
	if atWeir {
		place = "weir"
	}
	agent := fmt.Sprintf("weir-bench/kubelets-%s-%d", place, s.rate)
	return &kubelets{settings: s, atWeir: atWeir, agent: agent, answered: map[string]int{}, failed: map[string]int{}}
}

// measureKubelets runs the scenario at two rates, each against weir and directly against upstream, while
// another resource is being written. The first result lists the violated count-based bounds.
func measureKubelets(ctx context.Context, p *plane) ([]error, error) {
	// The load generator shares the CPUs, so its GC and spinning idle threads would add to every latency.
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	runs := []*kubelets{
		newKubelets(p.settings, true), newKubelets(p.settings, false),
		newKubelets(p.settings.slow(), true), newKubelets(p.settings.slow(), false),
	}
	var err error
	w := p.write(ctx, leases)
	for _, k := range runs {
		runtime.GC()
		if k.asked.reviews, err = p.reviewsDuring(ctx, func() error { return k.run(ctx, p) }); err != nil {
			return nil, err
		}
	}
	rate, err := w.end()
	if err != nil {
		return nil, err
	}
	if err := p.countRequests(runs); err != nil {
		return nil, err
	}
	return printKubelets(runs, rate), p.printProofs(ctx)
}

// watchList is a kubelet's query for one object. The caller appends the name.
const watchList = "?watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true&fieldSelector=metadata.name%3D"

// wanted returns the path of the n-th WatchList, cycling through kinds, then namespaces, then names.
func (p *plane) wanted(n int) string {
	k := []kind{secrets, configMaps}[n%2]
	near := p.stock[k.plural]
	if k == configMaps {
		near = p.near
	}
	collection, name := path.Split(near[n/2%min(len(near), p.settings.names)])
	return strings.TrimSuffix(collection, "/") + watchList + name
}

// run opens the WatchLists, waits until each has synced or failed, holds them open briefly and closes them.
func (k *kubelets) run(ctx context.Context, p *plane) error {
	clients := p.clients(k.atWeir, k.agent, 1+k.watches/streamsEach)
	defer clients.Close()
	for _, c := range clients { // connect first, as a kubelet would have
		if _, err := c.Send(ctx, client.Request{Path: "/version"}); err != nil {
			return err
		}
	}
	before, err := p.spentSoFar()
	if err != nil {
		return err
	}
	streams, closeAll := context.WithCancel(ctx)
	defer closeAll()
	var marked, open sync.WaitGroup
	every := time.Second / time.Duration(k.rate)
	k.began = time.Now()
	for n := range k.watches {
		intended := k.began.Add(time.Duration(n) * every)
		if err := pause(ctx, time.Until(intended)); err != nil {
			return err
		}
		marked.Add(1)
		begun := due{clients.turn(n), p.wanted(n), intended}
		open.Go(func() { k.follow(streams, begun, marked.Done) })
	}
	marked.Wait()
	k.ended = time.Now()
	after, err := p.spentSoFar()
	if err != nil {
		return err
	}
	k.used = after.minus(before)
	if err := pause(ctx, held); err != nil {
		return err
	}
	closeAll()
	open.Wait()
	return pause(ctx, settling)
}

// due is a WatchList and its scheduled start time.
type due struct {
	client *client.Client
	uri    string
	at     time.Time
}

// follow reads one stream until it is closed. It calls marked once the initial events end or the stream
// fails.
func (k *kubelets) follow(ctx context.Context, d due, marked func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	late := time.AfterFunc(time.Until(d.at.Add(markLimit)), func() { cancel(errNoMark) })
	defer late.Stop()
	tell := sync.OnceFunc(marked)
	defer tell()
	lines, by, err := open(ctx, d)
	seen := false
	for err == nil {
		var line []byte
		if line, err = lines.ReadSlice('\n'); err == nil && !seen && bytes.Contains(line, endMark) {
			seen = true
			late.Stop()
			k.mark(time.Since(d.at), by)
			tell()
		}
	}
	k.end(ctx, seen, err)
}

var errNoMark = errors.New("no mark in time")

// open opens a stream and returns its reader and response source. The body is closed when ctx is done.
func open(ctx context.Context, d due) (*bufio.Reader, string, error) {
	response, err := d.client.Open(ctx, client.Request{Path: d.uri})
	if err != nil {
		return nil, "", err
	}
	context.AfterFunc(ctx, func() { response.Body.Close() })
	if response.StatusCode != http.StatusOK {
		return nil, "", errors.New(response.Status)
	}
	return bufio.NewReaderSize(response.Body, longestLine), source(response.Header), nil
}

// longestLine is a buffer size that fits one event of a small object.
const longestLine = 8 << 10

func (k *kubelets) mark(after time.Duration, by string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.marks = append(k.marks, after)
	k.answered[by]++
}

// end counts a stream that failed, or that ended before it was closed.
func (k *kubelets) end(ctx context.Context, seen bool, why error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case seen && ctx.Err() == nil:
		k.early++
	case !seen && errors.Is(context.Cause(ctx), errNoMark):
		k.failed[errNoMark.Error()]++
	case !seen:
		k.failed[why.Error()]++
	}
}
