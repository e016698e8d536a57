// A client that lists repeatedly.

package faults

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/record"
	"weir.dev/tests/real/internal/wait"
)

// lister repeatedly lists a collection: consistently, with resourceVersion=0, and in pages, sending each
// continue token to a different proxy.
type lister struct {
	watchSpec
	number  int
	queries []string
	clients []*client.Client
	dataset *dataset
	history *record.History

	mu         sync.Mutex
	stats      listerStats
	violations []string
}

// listerStats counts a lister's results.
type listerStats struct {
	Lists, Pages, Passed, Failed, Expired int
	Refused                               map[int]int   // by status
	Longest                               time.Duration // slowest successful request
}

// statusError is a response whose status is not 200.
type statusError struct {
	status int
	body   string
}

func (e statusError) Error() string { return fmt.Sprintf("%d %s", e.status, e.body) }

func (f watchSpec) lister(number int, endpoints []client.Endpoint, w *dataset, history *record.History) *lister {
	l := &lister{watchSpec: f, number: number, dataset: w, history: history, stats: listerStats{Refused: map[int]int{}}}
	for _, endpoint := range endpoints {
		l.clients = append(l.clients, client.New(endpoint, cluster.AdminToken, fmt.Sprintf("faults-lister-%d/%s", number, f.kind.plural)))
	}
	return l
}

// listInterval is the gap between one lister's lists.
const listInterval = 150 * time.Millisecond

func (l *lister) run(ctx context.Context) {
	for iteration := 0; ctx.Err() == nil; iteration++ {
		l.list(ctx, iteration)
		wait.Sleep(ctx, listInterval)
	}
	for _, c := range l.clients {
		c.Close()
	}
}

// list reads the collection once, requesting its pages from the proxies round-robin.
func (l *lister) list(ctx context.Context, iteration int) {
	query := l.queries[iteration%len(l.queries)]
	isNewest := query != "resourceVersion=0"
	known := l.dataset.acknowledged(l.kind)
	var items [][]byte
	rv := uint64(0)
	for page, next := 0, ""; page == 0 || next != ""; page++ {
		path := l.path("%s", query)
		if next != "" {
			path = l.path("%s&continue=%s", query, url.QueryEscape(next))
		}
		list, err := l.fetch(ctx, l.clients[(l.number+iteration+page)%len(l.clients)], path)
		if err != nil {
			l.recordFailure(err)
			return
		}
		if page > 0 && list.RV() != rv {
			l.addViolation(fmt.Sprintf("mixed: page %d of a list at %d is at %d", page, rv, list.RV()))
		}
		rv, next = list.RV(), list.Metadata.Continue
		for _, item := range list.Items {
			items = append(items, item)
		}
	}
	l.verify(isNewest, known, rv, items)
}

func (l *lister) verify(isNewest bool, known, rv uint64, items [][]byte) {
	if isNewest {
		for _, fault := range record.CheckFresh(known, rv) {
			l.addViolation(fault.String())
		}
	}
	if err := l.history.Await(rv, time.Minute); err != nil {
		l.addViolation(err.Error())
		return
	}
	for _, fault := range record.CheckList(l.history, l.match, rv, items) {
		l.addViolation(fault.String())
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stats.Lists++
}

// lists returns the number of completed lists.
func (l *lister) lists() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stats.Lists
}

func (l *lister) fetch(ctx context.Context, c *client.Client, path string) (client.List, error) {
	asked := time.Now()
	response, err := c.Send(ctx, client.Request{Path: path})
	if err != nil {
		return client.List{}, err
	}
	elapsed := time.Since(asked)
	if response.Status != http.StatusOK {
		return client.List{}, statusError{response.Status, client.Excerpt(response.Body)}
	}
	l.mu.Lock()
	l.stats.Pages++
	l.stats.Longest = max(l.stats.Longest, elapsed)
	if !client.FromMirror(response.Header) {
		l.stats.Passed++
	}
	l.mu.Unlock()
	return client.ParseList(response.Body)
}

// recordFailure records why a list failed.
func (l *lister) recordFailure(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	rejected, ok := err.(statusError)
	switch {
	case !ok:
		l.stats.Failed++
	case rejected.status == http.StatusGone:
		l.stats.Expired++
	default:
		l.stats.Refused[rejected.status]++
	}
}

func (l *lister) addViolation(fault string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.violations) < maxViolations {
		l.violations = append(l.violations, fault)
	}
}
