// Tests of a resource in a separate etcd.

package groups

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/compare"
)

// TestResourceInSeparateEtcd alternates between ServiceAccounts and ConfigMaps, which have a separate etcd
// with independent revisions. Lists, pages and watches must match upstream's and include the latest write.
func TestResourceInSeparateEtcd(t *testing.T) {
	t.Parallel()
	p := newClientPair(t)
	const namespace = "/api/v1/namespaces/apart/"
	kinds := [2]string{"configmaps", "serviceaccounts"}
	write(t, p.upstream, http.MethodPost, "/api/v1/namespaces", `{"metadata":{"name":"apart"}}`)
	var revisions [2]string
	var upstreamResult, weirResult [2]*client.Stream
	for i, kind := range kinds {
		p.awaitMirrored(t, namespace+kind)
		revisions[i] = revision(t, p.upstream.Get(t, namespace+kind))
		watch := namespace + kind + "?watch=1&resourceVersion=" + revisions[i]
		upstreamResult[i], weirResult[i] = p.upstream.MustWatch(t, watch), p.weir.MustWatch(t, watch)
	}
	if revisions[0] == revisions[1] {
		t.Fatalf("both are at %s", revisions[0])
	}
	for round := range 20 {
		i, name := round%2, fmt.Sprintf("round-%02d", round)
		write(t, p.upstream, http.MethodPost, namespace+kinds[i], fmt.Sprintf(`{"metadata":{"name":%q}}`, name))
		list := p.weir.Get(t, namespace+kinds[i])
		if !isMirrored(list) || !bytes.Contains(list.Body, []byte(name)) {
			t.Fatalf("%s: by %q, without %s: %s", kinds[i], list.Header.Get(client.AnsweredByHeader), name, client.Excerpt(list.Body))
		}
		if want, got := upstreamResult[i].Must(t, waitTimeout), weirResult[i].Must(t, waitTimeout); !bytes.Equal(want.Line, got.Line) {
			t.Errorf("%s: watched\n%s\nupstream\n%s", kinds[i], got.Line, want.Line)
		}
	}
	for i, kind := range kinds {
		exact := "&resourceVersionMatch=Exact&resourceVersion=" + revision(t, p.upstream.Get(t, namespace+kind))
		for _, query := range []string{"?resourceVersion=0", "?limit=500", "?limit=3", "?limit=3" + exact, "?limit=500&resourceVersion=" + revisions[i]} {
			p.assertSamePages(t, namespace+kind, query)
		}
	}
}

// assertSamePages compares a list, page by page.
func (p clientPair) assertSamePages(t *testing.T, path, query string) {
	t.Helper()
	for {
		upstreamResult, weirResult := p.upstream.Get(t, path+query), p.weir.Get(t, path+query)
		kind := upstreamResult.Header.Get("Content-Type")
		want, got := compare.MaskList(kind, upstreamResult.Body), compare.MaskList(kind, weirResult.Body)
		if !isMirrored(weirResult) || !bytes.Equal(want, got) {
			t.Errorf("%s%s: by %q\n%s\nupstream\n%s", path, query, weirResult.Header.Get(client.AnsweredByHeader), got, want)
		}
		next := metadata(t, weirResult).Continue
		if next == "" {
			return
		}
		query = "?limit=3&continue=" + next
	}
}

func revision(t *testing.T, list client.Response) string {
	t.Helper()
	return metadata(t, list).ResourceVersion
}

func metadata(t *testing.T, response client.Response) client.ListMeta {
	t.Helper()
	var list client.List
	if err := json.Unmarshal(response.Body, &list); err != nil {
		t.Fatal(err)
	}
	return list.Metadata
}
