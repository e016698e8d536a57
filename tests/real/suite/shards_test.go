// Tests of sharded lists.

package suite

import (
	"fmt"
	"hash/fnv"
	"math/big"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// shardCounts are the partition sizes under test.
var shardCounts = modes.Pick([]int{1, 3, 7}, []int{1, 2, 3, 4, 7, 16})

// shardHeader is the header in which weir reports the shard selector it applied.
const shardHeader = "Weir-Shard-Selector"

// shardRange is one half-open part of the 64-bit hash space. The end may be 2^64, which no uint64 can hold.
type shardRange struct {
	field    string
	from, to *big.Int
}

// partition cuts the hash space into n ranges of about the same size.
func partition(field string, n int) []shardRange {
	whole := new(big.Int).Lsh(big.NewInt(1), 64)
	cut := func(i int) *big.Int {
		at := new(big.Int).Mul(whole, big.NewInt(int64(i)))
		return at.Div(at, big.NewInt(int64(n)))
	}
	var ranges []shardRange
	for i := range n {
		ranges = append(ranges, shardRange{field, cut(i), cut(i + 1)})
	}
	return ranges
}

// String is the canonical form of the selector.
func (r shardRange) String() string {
	return fmt.Sprintf("shardRange(object.metadata.%s, '0x%016x', '0x%016x')", r.field, r.from, r.to)
}

func (r shardRange) query() string { return "&shardSelector=" + url.QueryEscape(r.String()) }

// contains is the reference implementation of the selector: FNV-1a of the field's bytes.
func (r shardRange) contains(o client.Object) bool {
	field := o.Metadata.UID
	if r.field == "namespace" {
		field = o.Metadata.Namespace
	}
	hash := fnv.New64a()
	hash.Write([]byte(field))
	at := new(big.Int).SetUint64(hash.Sum64())
	return at.Cmp(r.from) >= 0 && at.Cmp(r.to) < 0
}

// gatedClient returns a client of the apiserver with ShardedListAndWatch enabled.
func gatedClient(t testing.TB) *client.Client {
	c := client.New(plane.Gated.Direct(), cluster.AdminToken, uniqueUserAgent(t, "gated"))
	t.Cleanup(c.Close)
	return c
}

// TestSH01_ShardedListsPartitionTheList lists every range of every partition at one revision.
func TestSH01_ShardedListsPartitionTheList(t *testing.T) {
	t.Parallel()
	for _, k := range testResources {
		ns := createNamespace(t)
		rv := populate(t, k, ns, 60)
		awaitMirror(t, mirrorClient(t, cluster.AdminToken), k.collectionPath(ns), rv)
		for _, field := range []string{"uid", "namespace"} {
			for _, n := range shardCounts {
				for _, scope := range []string{ns, ""} {
					path := fmt.Sprintf("%s?resourceVersion=%d&resourceVersionMatch=Exact", k.collectionPath(scope), rv)
					t.Run(fmt.Sprintf("%s %s in %d over %q", k.plural, field, n, scope), func(t *testing.T) {
						t.Parallel()
						assertPartition(t, path, partition(field, n))
					})
				}
			}
		}
	}
}

// populate creates objects, whose random UIDs spread them over the hash space, and returns the last revision.
func populate(t testing.TB, k resource, ns string, objects int) uint64 {
	t.Helper()
	upstream := upstreamClient(t, cluster.AdminToken)
	var rv uint64
	for i := range objects {
		rv = write(t, upstream, http.MethodPost, k.collectionPath(ns), k.object(fmt.Sprintf("s-%02d", i), fmt.Sprintf(`"half":"%d"`, i%2)))
	}
	return rv
}

func assertPartition(t *testing.T, path string, ranges []shardRange) {
	weir, upstream, reference := mirrorClient(t, cluster.AdminToken), upstreamClient(t, cluster.AdminToken), gatedClient(t)
	var union []string
	for _, r := range ranges {
		response := getMirrored(t, weir, path+r.query())
		want := reference.Get(t, path+r.query())
		assertShardInfo(t, response, r)
		got := response
		got.Body, want.Body = withoutShardInfo(response.Body), withoutShardInfo(want.Body)
		assertSameResponse(t, r.String(), got, want)
		for _, item := range parseList(t, response.Body).Items {
			object, err := client.ParseObject(item)
			if err != nil || !r.contains(object) {
				t.Errorf("%s is not in %s (%v)", object.Key(), r, err)
			}
			union = append(union, string(item))
		}
	}
	// Upstream without the feature returns the full list. Sort both sides, because hash order is not key
	// order.
	var whole []string
	for _, item := range parseList(t, upstream.Get(t, path).Body).Items {
		whole = append(whole, string(item))
	}
	slices.Sort(union)
	slices.Sort(whole)
	if !slices.Equal(union, whole) {
		t.Errorf("the union of the ranges (%d items) differs from upstream's list (%d items)", len(union), len(whole))
	}
}

var shardInfo = regexp.MustCompile(`,?"shardInfo":\{"selector":"[^"]*"\}`)

// withoutShardInfo removes shardInfo, which upstream omits for custom resources.
func withoutShardInfo(body []byte) []byte { return shardInfo.ReplaceAll(body, nil) }

// assertShardInfo asserts that weir reports the applied selector, also for custom resources.
func assertShardInfo(t testing.TB, response client.Response, r shardRange) {
	t.Helper()
	if plane.Weir.Plain {
		return
	}
	info := parseList(t, response.Body).Metadata.ShardInfo
	if info == nil || info.Selector != r.String() {
		t.Errorf("shardInfo is %+v, want %s", info, r)
	}
	if header := response.Header.Get(shardHeader); header != r.String() {
		t.Errorf("%s is %q, want %s", shardHeader, header, r)
	}
}

// TestSH01_ShardedPages pages through ranges.
func TestSH01_ShardedPages(t *testing.T) {
	t.Parallel()
	for _, k := range testResources {
		t.Run(k.plural, func(t *testing.T) {
			t.Parallel()
			ns := createNamespace(t)
			rv := populate(t, k, ns, 40)
			weir, reference := mirrorClient(t, cluster.AdminToken), gatedClient(t)
			awaitMirror(t, weir, k.collectionPath(ns), rv)
			for _, r := range partition("uid", 3) {
				path := fmt.Sprintf("%s?limit=4&labelSelector=half%s", k.collectionPath(ns), r.query())
				query := fmt.Sprintf("%s&resourceVersion=%d&resourceVersionMatch=Exact", path, rv)
				for query != "" {
					got, want := getMirrored(t, weir, query), reference.Get(t, query)
					next, wanted := parseList(t, got.Body).Metadata.Continue, parseList(t, want.Body).Metadata.Continue
					if (next == "") != (wanted == "") || next != "" && decodeToken(t, next) != decodeToken(t, wanted) {
						t.Errorf("%s: token %q, want %q", query, next, wanted)
					}
					got.Body, want.Body = withoutShardInfo(withoutToken(got.Body)), withoutShardInfo(withoutToken(want.Body))
					assertSameResponse(t, query, got, want)
					if query = ""; next != "" {
						query = path + "&continue=" + next
					}
				}
			}
		})
	}
}

// TestSH03_InvalidShardSelectorIsABadRequest covers an intended difference: upstream with the feature returns
// 500.
func TestSH03_InvalidShardSelectorIsABadRequest(t *testing.T) {
	t.Parallel()
	want := http.StatusBadRequest
	if plane.Weir.Plain {
		want = http.StatusInternalServerError
	}
	weir := mirrorClient(t, cluster.AdminToken)
	for _, selector := range []string{
		"x", "shardRange()", "shardRange(object.metadata.name, '0x0000000000000000', '0x8000000000000000')",
		"shardRange(object.metadata.uid, '0x8000000000000000', '0x0000000000000000')",
		"shardRange(object.metadata.uid, '0X0000000000000000', '0x8000000000000000')",
		"shardRange(object.metadata.uid, '0x0000000000000000', '0x8000000000000000') && true",
		" ",
	} {
		for _, query := range []string{"?resourceVersion=0", "?watch=1&resourceVersion=0", "?"} {
			path := configMaps.collectionPath("lock") + query + "&shardSelector=" + url.QueryEscape(selector)
			if response := weir.Must(t, client.Request{Path: path}); response.Status != want {
				t.Errorf("%s: %d %s, want %d", path, response.Status, client.Excerpt(response.Body), want)
			}
		}
	}
}

// TestSH03_ShortBoundsAreAccepted covers an intended difference: upstream requires 16 hex digits.
func TestSH03_ShortBoundsAreAccepted(t *testing.T) {
	t.Parallel()
	if plane.Weir.Plain {
		t.Skip("upstream rejects short bounds")
	}
	weir := mirrorClient(t, cluster.AdminToken)
	short := "&shardSelector=" + url.QueryEscape("shardRange(object.metadata.uid, '0x0', '0x8000000000000000')")
	full := partition("uid", 2)[0]
	response := getMirrored(t, weir, configMaps.collectionPath("lock")+"?resourceVersion=0"+short)
	assertShardInfo(t, response, full)
	for _, item := range parseList(t, response.Body).Items {
		if object, err := client.ParseObject(item); err != nil || !full.contains(object) {
			t.Errorf("%s is not in %s (%v)", object.Key(), full, err)
		}
	}
}

// TestSH02_ShardSelectorIsNeverIgnored sends a shard selector with encodings that no mirror serves, and an
// undecodable selector.
func TestSH02_ShardSelectorIsNeverIgnored(t *testing.T) {
	t.Parallel()
	if plane.Weir.Plain {
		t.Skip("this apiserver applies the selector everywhere")
	}
	ns := createNamespace(t)
	populate(t, configMaps, ns, 8)
	weir := mirrorClient(t, cluster.AdminToken)
	half := partition("uid", 2)[0].query()
	table := http.Header{"Accept": {"application/json;as=Table;v=v1;g=meta.k8s.io"}}
	yaml := http.Header{"Accept": {"application/yaml"}}
	for _, r := range []client.Request{
		{Path: configMaps.collectionPath(ns) + "?resourceVersion=0&includeObject=Object" + half, Header: table},
		{Path: gauges.collectionPath(ns) + "?resourceVersion=0" + half, Header: table},
		{Path: configMaps.collectionPath(ns) + "?resourceVersion=0" + half, Header: yaml},
	} {
		if response := weir.Must(t, r); response.Status != http.StatusNotAcceptable {
			t.Errorf("%s %v: %d %s, want 406", r.Path, r.Header, response.Status, client.Excerpt(response.Body))
		}
	}
	broken := weir.Must(t, client.Request{Path: configMaps.collectionPath(ns) + "?shardSelector=%zz"})
	if broken.Status != http.StatusBadRequest {
		t.Errorf("an undecodable selector: %d, want 400", broken.Status)
	}
}

// TestSH09_ShardedDeletionDeletesNothingElse checks that a sharded deletecollection is not forwarded to an
// upstream that would ignore the selector and delete everything.
func TestSH09_ShardedDeletionDeletesNothingElse(t *testing.T) {
	t.Parallel()
	ns := createNamespace(t)
	populate(t, configMaps, ns, 24) // all are in the range once in 2^24 runs
	upstream, weir := upstreamClient(t, cluster.AdminToken), mirrorClient(t, cluster.AdminToken)
	half := partition("uid", 2)[0]
	response := weir.Must(t, client.Request{Method: http.MethodDelete, Path: configMaps.collectionPath(ns) + "?" + half.query()})
	if !plane.Weir.Plain && response.Status < 400 {
		t.Errorf("deletecollection: status %d", response.Status)
	}
	left := 0
	for _, item := range parseList(t, upstream.Get(t, configMaps.collectionPath(ns)).Body).Items {
		if object, err := client.ParseObject(item); err == nil && !half.contains(object) {
			left++
		}
	}
	if left == 0 {
		t.Error("objects outside the range are gone")
	}
}
