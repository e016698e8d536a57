// Tests of pagination.

package suite

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// The size of a paginated list. Even the short mode's 1,200 objects exceed the limit for a proof by
// comparison.
var (
	pages    = modes.Pick(6, 20)
	pageSize = modes.Pick(200, 500)
)

// minWrites is the minimum number of writes during pagination.
const minWrites = 100

// pagedList is the result of a paginated list: all items, and the revision that every page must report.
type pagedList struct {
	rv        uint64
	items     [][]byte
	pages     int
	remaining []int64 // remainingItemCount of each page but the last
}

// TestPG07_PG10_PagesUnderWritesAreOneSnapshot paginates while the collection changes: from weir alone,
// starting at upstream, and alternating between the two.
func TestPG07_PG10_PagesUnderWritesAreOneSnapshot(t *testing.T) {
	upstream := upstreamClient(t, cluster.AdminToken)
	ns := createNamespace(t)
	path := configMaps.collectionPath(ns)
	createConfigMaps(t, upstream, ns, pages*pageSize)
	writes, stop := startBackgroundWrites(t, upstream, ns, modes.Seed())
	defer stop()

	weir := mirrorClient(t, cluster.AdminToken)
	passing := weirClient(t, cluster.AdminToken)
	for round := 0; round < 2 || writes.Load() < minWrites; round++ {
		rv := parseList(t, getMirrored(t, weir, configMaps.collectionPath("dry")+"?resourceVersion=0").Body).RV()
		exact := fmt.Sprintf("%s?limit=%d&resourceVersion=%d&resourceVersionMatch=Exact", path, pageSize, rv)
		legacy := fmt.Sprintf("%s?limit=%d&resourceVersion=%d", path, pageSize, rv)
		unset := fmt.Sprintf("%s?limit=%d", path, pageSize)
		for name, c := range map[string]pagedList{
			"weir":                    listAllPages(t, exact, weir),
			"weir, revision alone":    listAllPages(t, legacy, weir),
			"upstream, then weir":     listAllPages(t, unset, upstream, weir),
			"weir, newest state":      listAllPages(t, unset, passing, weir),
			"weir, then upstream":     listAllPages(t, exact, weir, upstream),
			"to and fro":              listAllPages(t, exact, weir, upstream, weir, upstream, weir),
			"the reference: upstream": listAllPages(t, exact, upstream),
		} {
			assertSnapshot(t, fmt.Sprintf("round %d, %s", round, name), upstream, path, c)
		}
	}
}

// listAllPages reads all pages, page i from clients[i]. The last client reads the remaining pages.
func listAllPages(t testing.TB, path string, clients ...*client.Client) pagedList {
	t.Helper()
	var c pagedList
	query := path
	for {
		from := clients[min(c.pages, len(clients)-1)]
		list := parseList(t, from.Get(t, query).Body)
		if c.pages == 0 {
			c.rv = list.RV()
		}
		if list.RV() != c.rv {
			t.Errorf("%s: page %d has revision %d, first page has %d", from.Endpoint.Name, c.pages, list.RV(), c.rv)
		}
		for _, item := range list.Items {
			c.items = append(c.items, item)
		}
		c.pages++
		if left := list.Metadata.RemainingItemCount; left != nil {
			c.remaining = append(c.remaining, *left)
		}
		assertPage(t, from.Endpoint.Name, list, c)
		if list.Metadata.Continue == "" {
			return c
		}
		query = fmt.Sprintf("%s?limit=%d&continue=%s", bytes.Split([]byte(path), []byte("?"))[0], pageSize, list.Metadata.Continue)
	}
}

// assertPage checks a page's size, continue token and remainingItemCount.
func assertPage(t testing.TB, clientName string, list client.List, c pagedList) {
	t.Helper()
	left := list.Metadata.RemainingItemCount
	if list.Metadata.Continue == "" {
		if left != nil {
			t.Errorf("%s: last page has remainingItemCount %d", clientName, *left)
		}
		return
	}
	if len(list.Items) != pageSize {
		t.Errorf("%s: page %d has %d items and a token", clientName, c.pages, len(list.Items))
	}
	last, err := client.ParseObject(c.items[len(c.items)-1])
	if err != nil {
		t.Fatal(err)
	}
	want := continueToken{"meta.k8s.io/v1", int64(c.rv), last.Metadata.Name + "\x00"}
	if got := decodeToken(t, list.Metadata.Continue); got != want {
		t.Errorf("%s: page %d has the token %+v, want %+v", clientName, c.pages, got, want)
	}
	if left == nil {
		t.Errorf("%s: page %d has no remainingItemCount", clientName, c.pages)
	}
}

// assertSnapshot compares the pages with upstream's unpaginated list at the same revision.
func assertSnapshot(t testing.TB, description string, upstream *client.Client, path string, c pagedList) {
	t.Helper()
	whole := parseList(t, upstream.Get(t, fmt.Sprintf("%s?resourceVersion=%d&resourceVersionMatch=Exact", path, c.rv)).Body)
	if len(whole.Items) != len(c.items) {
		t.Errorf("%s: %d items in %d pages at %d, upstream has %d", description, len(c.items), c.pages, c.rv, len(whole.Items))
		return
	}
	for page, left := range c.remaining {
		if want := len(whole.Items) - (page+1)*pageSize; int(left) != want {
			t.Errorf("%s: page %d has remainingItemCount %d, want %d", description, page+1, left, want)
		}
	}
	for i := range c.items {
		if !bytes.Equal(c.items[i], whole.Items[i]) {
			t.Errorf("%s: item %d at %d\n got: %s\nwant: %s", description, i, c.rv, c.items[i], whole.Items[i])
			return
		}
	}
}

// createConfigMaps makes small config maps in a namespace.
func createConfigMaps(t testing.TB, c *client.Client, ns string, objects int) {
	t.Helper()
	group, ctx := errgroup.WithContext(t.Context())
	group.SetLimit(16)
	for i := range objects {
		group.Go(func() error {
			_, err := c.Write(ctx, http.MethodPost, configMaps.collectionPath(ns), configMaps.object(fmt.Sprintf("m-%05d", i), `"round":"0"`))
			return err
		})
	}
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
}

// startBackgroundWrites creates, changes and deletes config maps until the returned function is called.
func startBackgroundWrites(t testing.TB, c *client.Client, ns string, seed uint64) (writes *atomic.Int64, stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	writes = new(atomic.Int64)
	go func() {
		random := rand.New(rand.NewPCG(seed, 1))
		defer close(done)
		for ; ctx.Err() == nil; writes.Add(1) {
			name := fmt.Sprintf("m-%05d", random.IntN(pages*pageSize*11/10))
			object := configMaps.object(name, fmt.Sprintf(`"round":"%d"`, writes.Load()+1))
			method, path := http.MethodPatch, configMaps.collectionPath(ns)+"/"+name
			switch random.IntN(4) {
			case 0:
				method, object = http.MethodDelete, nil
			case 1:
				method, path = http.MethodPost, configMaps.collectionPath(ns)
			}
			// Ignore errors: a random name may already exist, or may not.
			_, _ = c.Write(ctx, method, path, object)
		}
	}()
	return writes, func() {
		cancel()
		<-done
	}
}

// TestPG09_OrderedPagesEqualUpstream compares each page byte for byte, except for the token's encoding.
func TestPG09_OrderedPagesEqualUpstream(t *testing.T) {
	t.Parallel()
	for _, path := range collections {
		for _, limit := range []int{1, 3, 1000} {
			t.Run(fmt.Sprintf("%s&limit=%d", path, limit), func(t *testing.T) {
				t.Parallel()
				weir, upstream := mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
				state := parseList(t, getMirrored(t, weir, path+"&resourceVersion=0").Body)
				// The config maps of all tests together are too many to be read one by one.
				if strings.Contains(path, namespaceSelector) {
					t.Skip("upstream's own pages repeat an item here; TestPaginationWithNamespaceFieldSelector checks weir alone")
				}
				limit := max(limit, len(state.Items)/10)
				comparePages(t, weir, upstream, fmt.Sprintf("%s&limit=%d", path, limit), state.RV())
			})
		}
	}
}

// namespaceSelector is a field selector for one namespace. Upstream writes the continue token of such a page relative
// to that namespace, but reads it as relative to all namespaces.
const namespaceSelector = "fieldSelector=metadata.namespace%3D"

// TestPaginationWithNamespaceFieldSelector checks that weir resumes such pages at the right key.
func TestPaginationWithNamespaceFieldSelector(t *testing.T) {
	t.Parallel()
	if plane.Weir.Plain {
		t.Skip("upstream repeats an item")
	}
	weir, upstream := mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken)
	path := configMaps.collectionPath("") + "?" + namespaceSelector + "lock"
	rv := parseList(t, getMirrored(t, weir, path+"&resourceVersion=0").Body).RV()
	whole := parseList(t, upstream.Get(t, fmt.Sprintf("%s&resourceVersion=%d&resourceVersionMatch=Exact", path, rv)).Body)
	var items []string
	for query := fmt.Sprintf("&limit=1&resourceVersion=%d&resourceVersionMatch=Exact", rv); query != ""; {
		page := parseList(t, getMirrored(t, weir, path+query).Body)
		for _, item := range page.Items {
			items = append(items, string(item))
		}
		if query = ""; page.Metadata.Continue != "" {
			query = "&limit=1&continue=" + page.Metadata.Continue
		}
	}
	if len(items) != len(whole.Items) {
		t.Fatalf("%d items in pages, want %d", len(items), len(whole.Items))
	}
	for i, item := range whole.Items {
		if items[i] != string(item) {
			t.Errorf("item %d is %s, want %s", i, items[i], item)
		}
	}
}

// comparePages pages through both servers using weir's continue tokens.
func comparePages(t *testing.T, weir, upstream *client.Client, path string, rv uint64) {
	t.Helper()
	query := fmt.Sprintf("%s&resourceVersion=%d&resourceVersionMatch=Exact", path, rv)
	for query != "" {
		got, want := getMirrored(t, weir, query), upstream.Get(t, query)
		next := parseList(t, got.Body).Metadata.Continue
		wanted := parseList(t, want.Body).Metadata.Continue
		if (next == "") != (wanted == "") || next != "" && decodeToken(t, next) != decodeToken(t, wanted) {
			t.Errorf("%s: token %q, upstream %q", query, next, wanted)
		}
		got.Body, want.Body = withoutToken(got.Body), withoutToken(want.Body)
		assertSameResponse(t, query, got, want)
		if query = ""; next != "" {
			query = path + "&continue=" + next
		}
	}
}
