// Tests of every caller with every request.

package rights

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/modes"
)

// TestAU12_ResponsesMatchUpstreamForEveryCaller sends every request as every caller to weir and upstream. The
// responses must match, and allowed reads of mirrored resources must come from a mirror. In the gate, five callers
// divide the requests among them. The test is serial, because others create and delete Secrets.
func TestAU12_ResponsesMatchUpstreamForEveryCaller(t *testing.T) {
	all := callers(t)
	var grants []grant
	for _, c := range all {
		grants = append(grants, c.grants...)
		if len(c.webhookRules) > 0 {
			authzWebhook.setRules(c.name, c.webhookRules...)
		}
	}
	applyGrants(t, grants...)
	requests := otherRequests()
	for _, c := range collections {
		requests = append(requests, c.requests()...)
	}
	parts := modes.Pick(5, 1)
	for number, c := range all {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			requests := slices.Clone(requests)
			rand.New(rand.NewPCG(modes.Seed(), uint64(number/parts))).Shuffle(len(requests), reflect.Swapper(requests))
			requests = requests[number%parts*len(requests)/parts : (number%parts+1)*len(requests)/parts]
			counts := sendAll(t, c, requests)
			t.Logf("%s: %d requests, %d succeeded, %d served by a mirror", c.name, len(requests), counts.succeeded.Load(), counts.mirrored.Load())
		})
	}
}

// responseCounts counts the successful responses and those served by a mirror.
type responseCounts struct{ succeeded, mirrored atomic.Int64 }

// sendAll sends the requests concurrently, half of them to weir first.
func sendAll(t *testing.T, c caller, requests []readRequest) *responseCounts {
	weir, upstream := c.clients(t)
	counted, wrong := &responseCounts{}, failureReporter{t: t}
	var group errgroup.Group
	const atOnce = 8
	group.SetLimit(atOnce)
	for number, q := range requests {
		group.Go(func() error {
			request := client.Request{Path: q.path, Header: http.Header{}}
			maps.Copy(request.Header, q.header)
			maps.Copy(request.Header, c.header)
			got, want, err := sendToBoth(t, request, weir, upstream, number%2 == 0)
			if err == nil {
				err = counted.verify(c, q, got, want)
			}
			wrong.add(err, fmt.Sprintf("%s: %s %v", c.name, q.path, q.header))
			return nil
		})
	}
	_ = group.Wait() // failures are recorded in wrong
	wrong.finish()
	return counted
}

// sendToBoth sends a request to weir and to upstream, and returns weir's response first.
func sendToBoth(t *testing.T, request client.Request, weir, upstream *client.Client, weirFirst bool) (got, want client.Response, err error) {
	sendToWeir := func() (err error) { got, err = weir.Send(t.Context(), request); return err }
	sendUpstream := func() (err error) { want, err = upstream.Send(t.Context(), request); return err }
	if weirFirst {
		err = errors.Join(sendToWeir(), sendUpstream())
	} else {
		err = errors.Join(sendUpstream(), sendToWeir())
	}
	// A watch of one second can time out amid its initial events on a busy machine, at either server.
	const repeats = 2
	for range repeats {
		if err == nil && timedOutEarly(request, want, got) {
			err = sendUpstream()
		}
		if err == nil && timedOutEarly(request, got, want) {
			err = sendToWeir()
		}
	}
	return got, want, err
}

// timedOutEarly reports whether a watch ended amid its initial events: it lacks their end bookmark, or it has only
// the first part of the other server's response.
func timedOutEarly(request client.Request, response, other client.Response) bool {
	isTimedWatch := strings.Contains(request.Path, "timeoutSeconds=") && response.Status == http.StatusOK && other.Status == http.StatusOK
	isPrefix := len(response.Body) < len(other.Body) && bytes.HasPrefix(other.Body, response.Body)
	return isTimedWatch && isPrefix || lacksInitialEventsEnd(request, response)
}

// lacksInitialEventsEnd reports whether a streaming list ended before the bookmark that follows its initial events.
func lacksInitialEventsEnd(request client.Request, response client.Response) bool {
	isStreamingList := strings.Contains(request.Path, "sendInitialEvents=true") && strings.Contains(request.Path, "allowWatchBookmarks=true")
	return isStreamingList && response.Status == http.StatusOK && !bytes.Contains(response.Body, []byte("k8s.io/initial-events-end"))
}

// verify checks the content and source of weir's response.
func (n *responseCounts) verify(c caller, q readRequest, got, want client.Response) error {
	isAllowed := want.Status == http.StatusOK
	fromMirror := client.FromMirror(got.Header)
	if isAllowed {
		n.succeeded.Add(1)
	}
	if fromMirror {
		n.mirrored.Add(1)
	}
	if plane.Weir.Plain && q.isSharded && isAllowed {
		return nil // the substitute apiserver supports the selector
	}
	if plane.Weir.Plain || c.isRejectedByWeir() {
		return compareResponses(got, want)
	}
	if q.isSharded && !isDenied(want.Status) {
		return compareSharded(got, c, isAllowed)
	}
	if err := compareResponses(got, want); err != nil {
		return err
	}
	by := got.Header.Get(client.AnsweredByHeader)
	switch {
	case fromMirror && (!c.isRBACOnly || !isAllowed && got.Status < http.StatusBadRequest):
		return fmt.Errorf("unexpectedly served by a mirror: %q", by)
	case !fromMirror && isAllowed && c.isRBACOnly && q.source == sourceMirror:
		return fmt.Errorf("not served by a mirror: %q", by)
	case fromMirror && q.source == sourceUpstream:
		return fmt.Errorf("not served by upstream: %q", by)
	}
	return nil
}

func isDenied(status int) bool {
	return status >= http.StatusBadRequest && status < http.StatusInternalServerError
}

// compareSharded checks the response to a shard selector, which this upstream does not support. weir does not
// forward it: it returns 406 to the callers that it can never authorize, and 429 if a review fails.
func compareSharded(got client.Response, c caller, isAllowed bool) error {
	wanted := http.StatusTooManyRequests
	if !c.isRBACOnly {
		wanted = http.StatusNotAcceptable
	} else if isAllowed {
		wanted = http.StatusOK
	}
	if got.Status != wanted {
		return fmt.Errorf("status %d, want %d\n%s", got.Status, wanted, client.Excerpt(got.Body))
	}
	return nil
}

// failureReporter reports a test's first few failures in full and counts the rest.
type failureReporter struct {
	t     testing.TB
	mu    sync.Mutex
	count int
}

func (f *failureReporter) add(err error, description string) {
	if err == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	const reported = 5
	if f.count++; f.count <= reported {
		f.t.Errorf("%s: %v", description, err)
	}
}

func (f *failureReporter) finish() {
	if f.count > 0 {
		f.t.Errorf("%d responses differ from upstream's", f.count)
	}
}
