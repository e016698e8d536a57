// Small consistent reads go to the apiserver at once.

package ordinary

import (
	"fmt"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
)

var isProved = regexp.MustCompile(`^mirror; (revision|comparison|catch-up)$`).MatchString

func TestSmallReadsTakeNoProof(t *testing.T) {
	direct := admin(t, shared.B.Direct())
	const rbac = "/apis/rbac.authorization.k8s.io/v1/"
	create(t, direct, rbac+"clusterroles", `{"metadata":{"name":"watcher"},"rules":[{"apiGroups":[""],"resources":["configmaps"],"verbs":["watch"]}]}`)
	create(t, direct, rbac+"clusterrolebindings",
		`{"metadata":{"name":"watcher"},"roleRef":{"kind":"ClusterRole","name":"watcher"},"subjects":[{"kind":"User","name":"bob"}]}`)
	maps := newConfigMaps(t, direct, "small")
	for n := range 210 {
		create(t, direct, maps, fmt.Sprintf(`{"metadata":{"name":"m%d","labels":{"part":"%d"}}}`, n, n%10))
	}
	const byLabel = "/api/v1/configmaps?labelSelector=part%3D7"
	inBothTopologies(t, []string{"configmaps"}, func(t *testing.T, name string, weir *cluster.Weir) {
		through := admin(t, weir.Endpoint(0))
		list := func(path string) (client.List, string) {
			response := through.Get(t, path)
			got, err := client.ParseList(response.Body)
			if want, _ := client.ParseList(direct.Get(t, path).Body); err != nil || len(want.Items) == 0 || !reflect.DeepEqual(got.Items, want.Items) {
				t.Errorf("%s: %v %s", path, err, client.Excerpt(response.Body))
			}
			return got, response.Header.Get(client.AnsweredByHeader)
		}
		// The mirror is quiet, so it is behind this revision.
		ahead := create(t, direct, "/api/v1/namespaces", named("ahead-"+name)).Metadata.ResourceVersion
		page, _ := list(maps + "?limit=1")
		for _, path := range []string{
			byLabel, byLabel + "&limit=500", byLabel + "&resourceVersion=" + ahead, maps + "?fieldSelector=metadata.name%3Dm1",
			maps + "?limit=1", maps + "?limit=1&continue=" + url.QueryEscape(page.Metadata.Continue),
		} {
			if _, by := list(path); by != "passed; freshness" {
				t.Errorf("%s was answered by %q", path, by)
			}
		}

		want := initialEvents(t, direct.MustWatch(t, byLabel+"&"+streaming))
		informer := through.MustWatch(t, byLabel+"&"+streaming)
		if by := informer.Header.Get(client.AnsweredByHeader); by != "mirror; list" || !slices.Equal(initialEvents(t, informer), want) {
			t.Errorf("the informer was answered by %q, or its objects differ", by)
		}
		if metrics, err := weir.Metrics(t.Context()); err != nil || metrics.Sum("weir_proofs_total") != 0 || metrics.Sum("weir_direct_reads_total") != 8 {
			t.Errorf("%v proofs and %v direct reads: %v", metrics.Sum("weir_proofs_total"), metrics.Sum("weir_direct_reads_total"), err)
		}

		watcher := client.New(weir.Endpoint(0), cluster.BobToken, "ordinary").WithRepeats(client.SlowReview).MustWatch(t, byLabel+"&"+streaming)
		if by := watcher.Header.Get(client.AnsweredByHeader); !isProved(by) || !slices.Equal(initialEvents(t, watcher), want) {
			t.Errorf("a caller who may not list was answered by %q, or its objects differ", by)
		}
		if _, by := list(maps + "?limit=500"); !isProved(by) {
			t.Errorf("a large list was answered by %q", by)
		}
		create(t, direct, maps, fmt.Sprintf(`{"metadata":{"name":%q,"labels":{"part":"7"}}}`, name))
		awaitObject(t, informer, name)
	})
}
