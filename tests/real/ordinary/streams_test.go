// Watches start and end as they do at the apiserver.

package ordinary

import (
	"context"
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// TestBrokenConnectionIsNoWatchError: after an error event, an informer would list again.
func TestBrokenConnectionIsNoWatchError(t *testing.T) {
	create(t, admin(t, shared.B.Direct()), "/api/v1/namespaces/default/secrets", named("one"))
	inBothTopologies(t, nil, func(t *testing.T, _ string, weir *cluster.Weir) {
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		yes := true
		compressed := metav1.ListOptions{SendInitialEvents: &yes, AllowWatchBookmarks: true, ResourceVersionMatch: "NotOlderThan"}
		watches := map[string]watch.Interface{}
		for side, endpoint := range map[string]client.Endpoint{"direct": shared.A.Relayed(), "weir": weir.Endpoint(0)} {
			config := &rest.Config{Host: endpoint.URL, BearerToken: cluster.AdminToken, TLSClientConfig: rest.TLSClientConfig{CAData: endpoint.CA}}
			for kind, options := range map[string]metav1.ListOptions{"watch": {}, "streaming list": compressed} {
				opened, err := corev1.NewForConfigOrDie(config).Secrets("default").Watch(ctx, options)
				if err != nil {
					t.Fatal(err)
				}
				<-opened.ResultChan()
				watches[side+" "+kind] = opened
			}
		}
		shared.A.Relay.Cut()
		shared.B.Relay.Cut()
		for name, opened := range watches {
			for event := range opened.ResultChan() {
				if event.Type == watch.Error {
					t.Errorf("%s: %v", name, event.Object)
				}
			}
		}
		if ctx.Err() != nil {
			t.Error("a watch has not ended")
		}
	})
}

// TestWatchFromAnOldObject resumes as the Python client does, from a revision before the mirror's first list.
func TestWatchFromAnOldObject(t *testing.T) {
	direct := admin(t, shared.B.Direct())
	maps := newConfigMaps(t, direct, "old")
	path := maps + "?watch=1&resourceVersion=" + create(t, direct, maps, named("older")).Metadata.ResourceVersion
	create(t, direct, maps, named("newer"))
	awaitObject(t, direct.MustWatch(t, path), "newer")
	inBothTopologies(t, []string{"configmaps"}, func(t *testing.T, name string, weir *cluster.Weir) {
		stream := admin(t, weir.Endpoint(0)).MustWatch(t, path)
		if by := stream.Header.Get(client.AnsweredByHeader); by != "passed; too old" {
			t.Errorf("answered by %q", by)
		}
		awaitObject(t, stream, "newer")
		create(t, direct, maps, named(name))
		awaitObject(t, stream, name)
	})
}

func TestInformersSyncWithoutAShardAndMoveBack(t *testing.T) {
	const count = 200
	direct := admin(t, shared.B.Direct())
	create(t, direct, "/api/v1/namespaces", named("agents"))
	const ranges = "/api/v1/namespaces/agents/limitranges"
	create(t, direct, ranges, named("first"))
	weir, err := shared.StartTopology(t.Context(), t.Name(), cluster.Topology{Shards: 2, Replicas: 1, Proxies: 1}, []string{"limitranges"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(weir.Kill)
	through := admin(t, weir.Endpoint(0))
	before := through.MustWatch(t, ranges+"?"+streaming)
	weir.Fleet.Node(0, 0).Kill()
	if _, err := before.ReadAll(waitTimeout); err != nil {
		t.Fatal(err)
	}
	var informers []*client.Stream
	for range count {
		informer := through.MustWatch(t, ranges+"?"+streaming)
		if by := informer.Header.Get(client.AnsweredByHeader); !strings.HasPrefix(by, "passed") || len(initialEvents(t, informer)) != 1 {
			t.Fatalf("an informer was answered by %q, or lacks its object", by)
		}
		informers = append(informers, informer)
	}
	if err := weir.Fleet.Node(0, 0).Start(); err != nil {
		t.Fatal(err)
	}
	writes := 0
	wait.Eventually(t, "the watches have left the apiservers", waitTimeout, func() error {
		writes++
		create(t, direct, ranges, named(fmt.Sprint("write-", writes)))
		ended := 0
		for _, instance := range []*cluster.Instance{shared.A, shared.B} {
			// The apiserver counts a watch when it ends.
			n, err := instance.RequestCount(t.Context(), `resource="limitranges",scope="namespace".*verb="WATCH"`)
			if err != nil {
				return err
			}
			ended += n
		}
		if ended < count {
			return fmt.Errorf("only %d have", ended)
		}
		return nil
	})
	create(t, direct, ranges, named("last"))
	for _, informer := range informers {
		awaitObject(t, informer, "last")
	}
}
