// Tests of an unresponsive aggregated API.

package groups

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/wait"
)

// waitTimeout is the timeout for one request. An apiserver times out an unresponsive group after 5 s.
const waitTimeout = 30 * time.Second

// startUnresponsiveServer starts a listener that accepts connections but never responds, like a dead backend.
func startUnresponsiveServer(t *testing.T) (port int) {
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

// registerAPIService creates an APIService that routes the group to a local port.
func registerAPIService(t *testing.T, admin *client.Client, group string, port int) {
	t.Helper()
	for path, object := range map[string]string{
		"/api/v1/namespaces/default/services": fmt.Sprintf(
			`{"metadata":{"name":"dead"},"spec":{"type":"ExternalName","externalName":"localhost","ports":[{"port":%d}]}}`, port),
		"/apis/apiregistration.k8s.io/v1/apiservices": fmt.Sprintf(
			`{"metadata":{"name":"v1.%[1]s"},"spec":{"group":"%[1]s","version":"v1","groupPriorityMinimum":1000,"versionPriority":10,
			"insecureSkipTLSVerify":true,"service":{"namespace":"default","name":"dead","port":%[2]d}}}`, group, port),
	} {
		if response, err := admin.Write(t.Context(), http.MethodPost, path, []byte(object)); err != nil {
			t.Fatalf("%v: %s", err, client.Excerpt(response.Body))
		}
	}
}

// getWithTimeout sends a GET request with waitTimeout.
func getWithTimeout(t *testing.T, c *client.Client, path string) (client.Response, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	return c.Send(ctx, client.Request{Path: path})
}

// TestRL09_UnresponsiveAPIServiceBlocksNothing registers an unresponsive aggregated API before weir starts. weir must
// start, serve the other groups normally, and return the same status as upstream for this one.
func TestRL09_UnresponsiveAPIServiceBlocksNothing(t *testing.T) {
	const group = "dead.weir.test"
	t.Parallel()
	upstream := newClientPair(t).upstream
	registerAPIService(t, upstream, group, startUnresponsiveServer(t))
	things := "/apis/" + group + "/v1/things"
	wait.Eventually(t, "upstream times out the group", waitTimeout, func() error {
		response, err := getWithTimeout(t, upstream, things)
		if err == nil && response.Status != http.StatusServiceUnavailable {
			err = fmt.Errorf("%d", response.Status)
		}
		return err
	})
	weir := startOwnWeir(t, "dead", "configmaps")
	for _, path := range []string{
		things, things + "?watch=1", things + "?watch=1&resourceVersion=0", things + "/one?resourceVersion=0",
		"/apis/" + group, "/apis/apps/v1", "/apis", "/api/v1", "/api/v1/configmaps?resourceVersion=0&fieldSelector=metadata.name%3Dnobody",
	} {
		upstreamResult, err := getWithTimeout(t, upstream, path)
		if err != nil {
			t.Fatalf("%s at upstream: %v", path, err)
		}
		// Send it twice, because the second list of a resource starts its mirror.
		for range 2 {
			weirResult, err := getWithTimeout(t, weir, path)
			if err != nil {
				t.Errorf("%s: %v", path, err)
			} else if weirResult.Status != upstreamResult.Status {
				t.Errorf("%s: %d %s, upstream %d %s", path, weirResult.Status, client.Excerpt(weirResult.Body), upstreamResult.Status, client.Excerpt(upstreamResult.Body))
			}
		}
	}
	list, err := getWithTimeout(t, weir, "/api/v1/configmaps?resourceVersion=0")
	if err != nil || !isMirrored(list) {
		t.Errorf("config maps: %v, by %q", err, list.Header.Get(client.AnsweredByHeader))
	}
}
