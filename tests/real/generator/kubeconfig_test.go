// The identities and the routes that kubeconfigs give.

package generator

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"weir.dev/tests/real/internal/cluster"
)

const oneList = "lists --count=1 --no-metrics"

func TestAPluginRunsAgainWhenItsTokenIsRejected(t *testing.T) {
	const version = "client.authentication.k8s.io/v1"
	credential := func(token string) string {
		return write(t, fmt.Sprintf(`{"apiVersion":%q,"kind":"ExecCredential","status":{"token":%q}}`, version, token))
	}
	script := fmt.Sprintf("cat %[1]s; cp %s %[1]s", credential("expired"), credential(cluster.AdminToken))
	user := fmt.Sprintf("exec: {apiVersion: %s, command: sh, args: [-c, %q], interactiveMode: Never}", version, script)
	complete(t, start(t, kubeconfig(t, direct(t), user), oneList))
}

func TestTheLoadNeverFallsBackToTheAdministrator(t *testing.T) {
	expectOutput(t, start(t, kubeconfig(t, direct(t), "as: carol, token: "+cluster.AdminToken), oneList+" --i-own-this-cluster").Finish(),
		`User "carol" cannot list`)
	certified, err := shared.WriteCertificateKubeconfig("certified", shared.A.Direct(), cluster.ClientCertificate{Name: "root", Groups: []string{"system:masters"}})
	check(t, err)
	report := start(t, certified, "storm --kind=nodes --clients=1 --no-metrics --tokens "+write(t, cluster.BobToken)).Finish()
	expectOutput(t, report, `User "bob" cannot watch`)
}

// proxied returns the administrator's kubeconfig with a proxy-url, and the number of tunnels so far. Each leads to the apiserver.
func proxied(t *testing.T) (string, *atomic.Int64) {
	var tunnels atomic.Int64
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		tunnels.Add(1)
		server, err := net.Dial("tcp", shared.A.Address())
		if err != nil {
			return
		}
		defer server.Close()
		client, _, _ := w.(http.Hijacker).Hijack()
		defer client.Close()
		fmt.Fprint(client, "HTTP/1.1 200 OK\r\n\r\n")
		go func() { _, _ = io.Copy(client, server) }()
		_, _ = io.Copy(server, client)
	}))
	t.Cleanup(proxy.Close)
	return kubeconfig(t, fmt.Sprintf("%s, proxy-url: %q", direct(t), proxy.URL), "token: "+cluster.AdminToken), &tunnels
}

func TestAProxyIsUsedOnlyWithConsent(t *testing.T) {
	file, tunnels := proxied(t)
	expectOutput(t, start(t, file, oneList).Finish(), "behind a proxy")
	before := tunnels.Load()
	complete(t, start(t, file, oneList+" --i-own-this-cluster"))
	if before != 0 || tunnels.Load() == 0 {
		t.Errorf("%d tunnels without consent, and %d in all", before, tunnels.Load())
	}
}
