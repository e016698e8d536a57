package outages

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/cluster"
)

// An apiserver with --goaway-chance closes connections while requests are on their way. It has not processed those, so weir
// sends them again. Creations show a request that ran twice as a conflict.
func TestOutageGoawayDuringWrites(t *testing.T) {
	r := newFixture(t, cluster.Options{SingleAPIServer: true, Flags: []string{"--goaway-chance", "0.02"}})
	r.start()
	data := func(size int) string { return fmt.Sprintf(`"data":{"text":%q}`, strings.Repeat("x", size)) }
	for _, load := range []struct {
		count, size int
		query       string
	}{
		{count: 500, size: 100_000},
		{count: 150, size: 1_000_000, query: "?dryRun=All"},
	} {
		res := configMaps.with(data(load.size))
		r.check(fmt.Sprintf("%d writes of %d bytes succeed", load.count, load.size), func(w *weir) error {
			var failed atomic.Int64
			var group errgroup.Group
			group.SetLimit(16)
			for i := range load.count {
				group.Go(func() error {
					body := res.object(fmt.Sprintf("%s-%d-%d", w.name, load.size, i))
					response, err := w.client.Write(t.Context(), http.MethodPost, res.path()+load.query, body)
					if err != nil {
						failed.Add(1)
						return err
					}
					return passed.checkHeader(response.Header)
				})
			}
			if err := group.Wait(); err != nil {
				return fmt.Errorf("%d failed, first: %w", failed.Load(), err)
			}
			return nil
		})
	}
}

// A feed's list continues from its token after a GOAWAY and after a 429, and waits for Retry-After.
func TestOutageListIsInterruptedBetweenPages(t *testing.T) {
	const retryAfter = 2
	r := newFixture(t, cluster.Options{SingleAPIServer: true})
	closed, throttled := configMaps, serviceAccounts
	r.fill(closed, pageSize+1)
	r.fill(throttled, pageSize+1)
	faults := r.inject()
	faults.set(closed, func(response http.ResponseWriter, request *http.Request) bool {
		if isFirstPage(request) {
			response.Header().Set("Connection", "close") // net/http sends GOAWAY for it, as it does in the apiserver
		}
		return false
	})
	var pages pageLog
	faults.set(throttled, when(func(request *http.Request) bool {
		return isLaterPage(request) && pages.add(request) == 1
	}, throttle(retryAfter)))

	r.start(closed, throttled)

	for _, res := range []resource{closed, throttled} {
		want := r.listUpstream(res).names
		r.check("the mirror holds every page of "+res.plural, func(w *weir) error {
			return r.expectList(w, res.path()+cached, mirror, want...)
		})
	}
	r.expectOneListEach(time.Time{}, closed, throttled)
	r.check("the throttled page is repeated after Retry-After", func(w *weir) error {
		requests := pages.of(w)
		switch {
		case len(requests) < 2:
			return fmt.Errorf("%d requests for the second page", len(requests))
		case requests[0].token != requests[1].token:
			return fmt.Errorf("the token changed from %q to %q", requests[0].token, requests[1].token)
		case requests[1].at.Sub(requests[0].at) < retryAfter*time.Second:
			return fmt.Errorf("repeated after %s", requests[1].at.Sub(requests[0].at))
		}
		return nil
	})
}

// pageLog records each weir's requests that have a continue token.
type pageLog struct {
	mu       sync.Mutex
	requests map[string][]pageRequest // by identity
}

type pageRequest struct {
	token string
	at    time.Time
}

// add returns the number of requests of this weir so far.
func (l *pageLog) add(request *http.Request) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.requests == nil {
		l.requests = map[string][]pageRequest{}
	}
	identity := identityOf(request)
	l.requests[identity] = append(l.requests[identity], pageRequest{request.URL.Query().Get("continue"), time.Now()})
	return len(l.requests[identity])
}

func (l *pageLog) of(w *weir) []pageRequest {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.requests[w.identity()]
}
