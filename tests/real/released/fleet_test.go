// A fleet whose processes change between the two releases.

package released

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// underTest is the Member.Binary of the new release.
const underTest = ""

// mixedFleet has two shards of two nodes, and four proxies that mirror config maps. The first two proxies are of the last
// release. Every second proxy keeps local replicas.
type mixedFleet struct {
	*cluster.Fleet
	// clients has one client for each proxy.
	clients []*client.Client
}

// startMixedFleet starts all nodes as one binary.
func startMixedFleet(t *testing.T, name, nodeBinary string) mixedFleet {
	t.Helper()
	topology := cluster.Topology{Shards: 2, Replicas: 2, Proxies: 4, ProxyArguments: []string{cluster.AccessLogFlag}}
	fleet, err := plane.StartFleet(t.Context(), name, topology, []string{"configmaps"})
	check(t, err)
	t.Cleanup(fleet.Close)
	fleet.Kill()
	for _, node := range fleet.Nodes {
		node.Binary = nodeBinary
	}
	for _, proxy := range fleet.Proxies[:2] {
		proxy.Binary = released()
	}
	for _, member := range fleet.Members() {
		check(t, member.Start())
	}
	check(t, fleet.AwaitReady(t.Context()))

	f := mixedFleet{Fleet: fleet}
	f.awaitSessions(t)
	for _, proxy := range fleet.Proxies {
		f.clients = append(f.clients, connect(t, proxy.Endpoint()))
	}
	return f
}

// replace kills a process, and starts it as the binary.
func (f mixedFleet) replace(t *testing.T, member *cluster.Member, binary string) {
	t.Helper()
	t.Logf("%s restarts, as the last release: %t", member.Name, binary != underTest)
	member.Binary = binary
	check(t, member.Restart())
	check(t, member.AwaitReady(t.Context(), patience))
	f.awaitSessions(t)
}

func (f mixedFleet) awaitSessions(t *testing.T) {
	t.Helper()
	for _, proxy := range f.Proxies {
		wait.Eventually(t, "a session with every node", patience, func() error {
			if metrics, err := proxy.Metrics(t.Context()); int(metrics.Sum("weir_sessions_up")) != len(f.Nodes) {
				return fmt.Errorf("%s has %v: %v", proxy.Name, metrics.Sum("weir_sessions_up"), err)
			}
			return nil
		})
	}
}

func connect(t *testing.T, endpoint client.Endpoint) *client.Client {
	c := client.New(endpoint, cluster.AdminToken, "released").WithRepeats()
	t.Cleanup(c.Close)
	return c
}

// create waits for a starting apiserver to have the namespace, and returns the object's revision.
func create(t *testing.T, direct *client.Client, collection, manifest string) uint64 {
	t.Helper()
	var response client.Response
	wait.Eventually(t, "a new object in "+collection, patience, func() (err error) {
		response, err = direct.Write(t.Context(), http.MethodPost, collection, []byte(manifest))
		return err
	})
	object, err := client.ParseObject(response.Body)
	check(t, err)
	return object.RV()
}

// provedList returns the first consistent list that a mirror serves. A mirror serves none while it loads or its feed moves.
func provedList(t *testing.T, proxy *client.Client, path string) (response client.Response) {
	t.Helper()
	wait.Eventually(t, proxy.Endpoint.Name+" serves "+path, patience, func() error {
		response = proxy.Must(t, client.Request{Path: path})
		if by := response.Header.Get(client.AnsweredByHeader); response.Status != http.StatusOK || !strings.HasPrefix(by, "mirror; ") {
			return fmt.Errorf("%d from %q: %s", response.Status, by, client.Excerpt(response.Body))
		}
		return nil
	})
	return response
}

func watchMirrored(t *testing.T, proxy *client.Client, path string) *client.Stream {
	t.Helper()
	watch := proxy.MustWatch(t, path)
	if !client.FromMirror(watch.Header) {
		t.Fatalf("%s: %s is %q", proxy.Endpoint.Name, path, watch.Header.Get(client.AnsweredByHeader))
	}
	return watch
}
