// Tests of an unresponsive aggregated API.

package groups

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"weir.dev/tests/real/client"
	"weir.dev/tests/real/cluster"
	"weir.dev/tests/real/modes"
	"weir.dev/tests/real/wait"
)

// patience is the timeout for one request. An apiserver times out an unresponsive group after 5 s.
const patience = 30 * time.Second

// silent starts a listener that accepts connections but never responds, like a dead backend.
func silent(t *testing.T) (port int) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			connection, err := listener.Accept()
			if err != nil {
				return
			}
			t.Cleanup(func() { connection.Close() })
		}
	}()
	return listener.Addr().(*net.TCPAddr).Port
}

// register creates an APIService that routes the group to a local port.
func register(t *testing.T, admin *client.Client, group string, port int) {
	t.Helper()
	for path, object := range map[string]string{
		"/api/v1/namespaces/default/services": fmt.Sprintf(
			`{"metadata":{"name":"extension"},"spec":{"type":"ExternalName","externalName":"localhost","ports":[{"port":%d}]}}`, port),
		"/apis/apiregistration.k8s.io/v1/apiservices": fmt.Sprintf(
			`{"metadata":{"name":"v1.%[1]s"},"spec":{"group":"%[1]s","version":"v1","groupPriorityMinimum":1000,"versionPriority":10,
			"insecureSkipTLSVerify":true,"service":{"namespace":"default","name":"extension","port":%[2]d}}}`, group, port),
	} {
		if answer, err := admin.Write(t.Context(), http.MethodPost, path, []byte(object)); err != nil {
			t.Fatalf("%v: %s", err, client.Excerpt(answer.Body))
		}
	}
}

// soon sends a GET request with the patience timeout.
func soon(t *testing.T, c *client.Client, path string) (client.Response, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	return c.Send(ctx, client.Request{Path: path})
}

// TestRL09_ADeadGroupHoldsUpNobody registers an unresponsive aggregated API before weir starts. weir must
// start, serve the other groups normally, and return the same status as upstream for this one.
func TestRL09_ADeadGroupHoldsUpNobody(t *testing.T) {
	const group = "dead.weir.test"
	plane, err := cluster.Start(t.Context(), cluster.Options{SingleAPIServer: true, Unseeded: true, NoWeir: true, Plain: modes.IsPlain()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(plane.Close)
	upstream := plane.Upstream(cluster.AdminToken, "groups")
	t.Cleanup(upstream.Close)
	register(t, upstream, group, silent(t))
	things := "/apis/" + group + "/v1/things"
	wait.Eventually(t, "upstream gives the group up", patience, func() error {
		answer, err := soon(t, upstream, things)
		if err == nil && answer.Status != http.StatusServiceUnavailable {
			err = fmt.Errorf("%d", answer.Status)
		}
		return err
	})
	plane.Weir, err = plane.StartTopology(t.Context(), "weir", cluster.Topology{}, []string{"configmaps"})
	if err != nil {
		t.Fatal(err)
	}
	weir := client.New(plane.Weir.Endpoint(0), cluster.AdminToken, "groups")
	t.Cleanup(weir.Close)
	for _, path := range []string{
		things, things + "?watch=1", things + "?watch=1&resourceVersion=0", things + "/one?resourceVersion=0",
		"/apis/" + group, "/apis/apps/v1", "/apis", "/api/v1", "/api/v1/configmaps?resourceVersion=0&fieldSelector=metadata.name%3Dnobody",
	} {
		theirs, err := soon(t, upstream, path)
		if err != nil {
			t.Fatalf("%s at upstream: %v", path, err)
		}
		// Send it twice, because the second list of a resource starts its mirror.
		for range 2 {
			ours, err := soon(t, weir, path)
			if err != nil {
				t.Errorf("%s: %v", path, err)
			} else if ours.Status != theirs.Status {
				t.Errorf("%s: %d %s, upstream %d %s", path, ours.Status, client.Excerpt(ours.Body), theirs.Status, client.Excerpt(theirs.Body))
			}
		}
	}
	list, err := soon(t, weir, "/api/v1/configmaps?resourceVersion=0")
	if err != nil || !plane.Weir.Plain && !client.FromMirror(list.Header) {
		t.Errorf("config maps: %v, by %q", err, list.Header.Get(client.AnsweredByHeader))
	}
}
