// A client that lists again and again at one proxy.

package network

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/record"
)

type poller struct {
	name       string
	collection *collection
	client     *client.Client
	path       string
	// isConsistent is set for lists without a resourceVersion, which may be passed through.
	isConsistent bool

	mu    sync.Mutex
	reads []read
	// mirrored is the highest revision that a mirror has returned.
	mirrored uint64
}

type read struct {
	start, end time.Time
	// acknowledged is the last write before the request.
	acknowledged uint64
	header       http.Header
	list         client.List
	err          error
}

func newPoller(t *testing.T, proxy *cluster.Member, c *collection, isConsistent bool) *poller {
	path, agent := pathOf(c.resource)+"?"+polledSelector, consistentAgent
	if !isConsistent {
		path, agent = path+"&resourceVersion=0", mirroredAgent
	}
	p := &poller{
		name: path + " at " + proxy.Name, collection: c, path: path, isConsistent: isConsistent,
		// The faults spare the proxies' reviews, but not loads and proofs.
		client: client.New(proxy.Endpoint(), cluster.AdminToken, agent).WithRepeats(client.SlowReview),
	}
	t.Cleanup(p.client.Close)
	return p
}

// poll lists once. Calls may overlap.
func (p *poller) poll(ctx context.Context) {
	r := read{start: time.Now(), acknowledged: p.collection.latest()}
	response, err := p.client.Send(ctx, client.Request{Path: p.path})
	r.end, r.header, r.err = time.Now(), response.Header, err
	if err == nil {
		r.list, r.err = client.ParseList(response.Body)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reads = append(p.reads, r)
	if client.FromMirror(r.header) {
		p.mirrored = max(p.mirrored, r.list.RV())
	}
}

func (p *poller) reached(rv uint64) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mirrored < rv {
		return fmt.Errorf("%s: the mirror has returned revision %d, want %d", p.name, p.mirrored, rv)
	}
	return nil
}

// verify checks every list, once the polls have ended.
func (p *poller) verify(t *testing.T) {
	var failures []string
	for _, r := range p.reads {
		if err := p.check(r); err != nil {
			failures = append(failures, fmt.Sprintf("%s: %.600v", clock(r.start), err))
		}
	}
	if len(failures) > 0 {
		t.Errorf("%s: %d of %d lists are wrong, first at %s", p.name, len(failures), len(p.reads), failures[0])
	}
}

func (p *poller) check(r read) error {
	if r.err != nil {
		return r.err
	}
	var items [][]byte
	for _, item := range r.list.Items {
		items = append(items, item)
	}
	violations := record.CheckList(p.collection.history, isPolled, r.list.RV(), items)
	if p.isConsistent {
		violations = append(violations, record.CheckFresh(r.acknowledged, r.list.RV())...)
	} else if !client.FromMirror(r.header) {
		return fmt.Errorf("answered by %q", r.header.Get(client.AnsweredByHeader))
	}
	if len(violations) > 0 {
		return fmt.Errorf("%v", violations)
	}
	return nil
}
