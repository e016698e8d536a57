// Tests of mirror hit rates.

package fresh

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/client"
)

// hitRateCase is a type of request and the fraction of it that mirrors must serve.
type hitRateCase struct {
	name       string
	iterations int     // per endpoint
	requests   int     // per turn
	minHitRate float64 // minimum fraction served by a mirror
	send       func(context.Context, *client.Client, *objectSet) error
}

// The minimum mirror hit rates: for consistent reads of a busy and of a quiet resource, and for reads at a
// revision that the mirror has, which need no proof.
const (
	busyHitRate  = 0.95
	quietHitRate = 0.80
	fullHitRate  = 1.0
)

// objectSet is a set of objects in their own namespace, created after the resource was mirrored.
type objectSet struct {
	kind     resource
	ns       string
	from, to uint64 // revisions of the first object and of the last one
}

const objectSetSize = 40

func newObjectSet(t testing.TB, k resource) *objectSet {
	t.Helper()
	mirrorEverywhere(t, k, 0)
	s := &objectSet{kind: k, ns: createNamespace(t, "shelf")}
	for i := range objectSetSize {
		s.to = mustWrite(t, http.MethodPost, k.collectionPath(s.ns), k.object(fmt.Sprintf("s-%d", i), i))
		if i == 0 {
			s.from = s.to
		}
	}
	mirrorEverywhere(t, k, s.to)
	return s
}

// hitRateCases returns all request types. consistent is the minimum hit rate for consistent reads.
func hitRateCases(consistent float64) []hitRateCase {
	exact := "&resourceVersionMatch=Exact"
	return []hitRateCase{
		{"rv 0", 50, 1, fullHitRate, list(func(*objectSet) string { return "resourceVersion=0" })},
		{"exact", 50, 1, fullHitRate, list(func(s *objectSet) string { return fmt.Sprintf("resourceVersion=%d%s", s.to, exact) })},
		{"pages", 10, objectSetSize / pageSize, fullHitRate, pages},
		{"resumes", 50, 1, fullHitRate, resume},
		{"lists", 100, 1, consistent, list(func(*objectSet) string { return "" })},
		{"streams", 50, 1, consistent, stream},
	}
}

// list returns a function that lists the namespace and checks the object count.
func list(query func(*objectSet) string) func(context.Context, *client.Client, *objectSet) error {
	return func(ctx context.Context, c *client.Client, s *objectSet) error {
		got, err := readList(ctx, c, s.kind.collectionPath(s.ns)+"?"+query(s))
		if err == nil && len(got.Items) != objectSetSize {
			err = fmt.Errorf("%d objects, want %d", len(got.Items), objectSetSize)
		}
		return err
	}
}

func readList(ctx context.Context, c *client.Client, path string) (client.List, error) {
	response, err := c.Send(ctx, client.Request{Path: path})
	if err == nil && response.Status != http.StatusOK {
		err = fmt.Errorf("%d %s", response.Status, client.Excerpt(response.Body))
	}
	if err != nil {
		return client.List{}, err
	}
	return client.ParseList(response.Body)
}

const pageSize = 8

// pages reads the namespace at one revision with a paginated list.
func pages(ctx context.Context, c *client.Client, s *objectSet) error {
	first := fmt.Sprintf("?limit=%d&resourceVersion=%d&resourceVersionMatch=Exact", pageSize, s.to)
	query, found := first, 0
	for {
		page, err := readList(ctx, c, s.kind.collectionPath(s.ns)+query)
		if err != nil {
			return err
		}
		found += len(page.Items)
		if page.Metadata.Continue == "" {
			break
		}
		query = fmt.Sprintf("?limit=%d&continue=%s", pageSize, page.Metadata.Continue)
	}
	if found != objectSetSize {
		return fmt.Errorf("%d objects on all pages, want %d", found, objectSetSize)
	}
	return nil
}

// resume watches from the first object's revision.
func resume(ctx context.Context, c *client.Client, s *objectSet) error {
	watch, err := c.WatchBuffered(ctx, fmt.Sprintf("%s?watch=1&resourceVersion=%d", s.kind.collectionPath(s.ns), s.from), objectSetSize)
	if err != nil {
		return err
	}
	defer watch.Close()
	for range objectSetSize - 1 {
		if _, err := watch.Next(eventTimeout); err != nil {
			return err
		}
	}
	return nil
}

// stream reads the namespace with a streaming list.
func stream(ctx context.Context, c *client.Client, s *objectSet) error {
	query := "?watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
	watch, err := c.WatchBuffered(ctx, s.kind.collectionPath(s.ns)+query, objectSetSize)
	if err != nil {
		return err
	}
	defer watch.Close()
	for found := 0; ; found++ {
		event, err := watch.Next(eventTimeout)
		if err != nil {
			return err
		}
		if event.Type == "BOOKMARK" {
			if found != objectSetSize {
				return fmt.Errorf("%d initial events, want %d", found, objectSetSize)
			}
			return nil
		}
	}
}

// measure runs the case's iterations concurrently against one endpoint.
func (s hitRateCase) measure(t testing.TB, c *client.Client, objects *objectSet) error {
	const atOnce = 6
	left := make(chan struct{}, s.iterations)
	for range s.iterations {
		left <- struct{}{}
	}
	close(left)
	failed := make(chan error, s.iterations)
	var group sync.WaitGroup
	for range atOnce {
		group.Go(func() {
			for range left {
				if err := s.send(t.Context(), c, objects); err != nil {
					failed <- fmt.Errorf("%s of %s: %w", s.name, objects.kind.plural, err)
				}
			}
		})
	}
	group.Wait()
	close(failed)
	if number := len(failed); number > 0 {
		return fmt.Errorf("%d of %d failed, first: %w", number, s.iterations, <-failed)
	}
	return nil
}

// TestCS03_MirrorsServeMostRequests counts in the audit logs how many client requests reached upstream.
// No apiserver lags, and the quiet resource runs alongside a busy one.
func TestCS03_MirrorsServeMostRequests(t *testing.T) {
	skipInPlainMode(t)
	quiet, busy := newObjectSet(t, configMaps), newObjectSet(t, gauges)
	others := startBackgroundWriter(t, gauges)
	for _, f := range deployments {
		for objects, consistent := range map[*objectSet]float64{quiet: quietHitRate, busy: busyHitRate} {
			t.Run(f.name+" "+objects.kind.plural, func(t *testing.T) {
				for _, s := range hitRateCases(consistent) {
					assertHitRate(t, f, objects, s)
				}
			})
		}
	}
	others.assertBusy(t)
}

func assertHitRate(t *testing.T, f *deployment, objects *objectSet, s hitRateCase) {
	t.Helper()
	role := fmt.Sprintf("share-%d", nextID.Add(1))
	for _, endpoint := range f.weir.Endpoints {
		if err := s.measure(t, weirClient(t, endpoint, role), objects); err != nil {
			t.Error(err)
		}
	}
	created := s.iterations * s.requests * len(f.weir.Endpoints)
	passed := spans(t, audit.Filter{AgentPrefix: "fresh-" + role + "/"})
	kept := 1 - float64(len(passed))/float64(created)
	t.Logf("%-8s %4d requests, %3d at upstream: %.1f %%", s.name, created, len(passed), 100*kept)
	if kept < s.minHitRate {
		t.Errorf("%s: %d of %d reached upstream: hit rate %.1f %%, want %.0f %%: %s", s.name, len(passed), created,
			100*kept, 100*s.minHitRate, strings.TrimSpace(passed[0].String()))
	}
}
