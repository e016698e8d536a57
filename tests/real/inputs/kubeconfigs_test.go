// Kubeconfigs that kubectl accepts, and mistakes in them.

package inputs

import (
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/cluster"
)

const (
	defaultPath = ".kube/config"
	withToken   = "token: " + cluster.WeirToken
	withPair    = "client-certificate: user.pem, client-key: user.pem"
)

// kubeconfig has one context, whose cluster and user have the given fields.
func kubeconfig(clusterFields, userFields string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: Config
clusters: [{name: main, cluster: {%s}}]
users: [{name: me, user: {%s}}]
contexts: [{name: main, context: {cluster: main, user: me}}]
current-context: main
`, clusterFields, userFields)
}

func server(url, ca string) string {
	return fmt.Sprintf("server: %q, certificate-authority: %q", url, pkiFile(ca))
}

func direct() string { return server(plane.A.Direct().URL, "ca.crt") }

// hidden is a cluster that only a proxy can reach.
func hidden() string {
	return server("https://api.invalid:6443", "ca.crt") + ", tls-server-name: localhost"
}

func behindProxy(scheme string) func(*home) {
	return func(h *home) {
		fields := fmt.Sprintf("%s, proxy-url: '%s://%s%s'", hidden(), scheme, proxyLogin, startProxy(h.t, scheme))
		h.write(defaultPath, kubeconfig(fields, withToken))
		h.setenv("NO_PROXY=*")
	}
}

var accepted = map[string]func(*home){
	"http proxy-url":   behindProxy("http"),
	"https proxy-url":  behindProxy("https"),
	"socks5 proxy-url": behindProxy("socks5"),
	"https_proxy without a scheme": func(h *home) {
		h.write(defaultPath, kubeconfig(hidden(), withToken))
		h.setenv("HTTPS_PROXY=", "https_proxy="+proxyLogin+startProxy(h.t, "http"), "NO_PROXY=.api.invalid,api.invalid:443")
	},
	"HTTPS_PROXY and a loopback server": func(h *home) {
		h.write(defaultPath, kubeconfig(direct(), withToken))
		h.setenv("HTTPS_PROXY=http://" + startProxy(h.t, "http"))
	},
	"NO_PROXY with a network": func(h *home) {
		// The kernel takes 0.0.0.0 for loopback, but the rules for proxies do not.
		url := strings.Replace(plane.A.Direct().URL, "127.0.0.1", "0.0.0.0", 1)
		h.write(defaultPath, kubeconfig(server(url, "ca.crt")+", tls-server-name: localhost", withToken))
		h.setenv("HTTPS_PROXY=http://"+startProxy(h.t, "http"), "no_proxy=other, 0.0.0.0/8")
	},
	"version 1 certificate and its key in one file": func(h *home) {
		h.write(".kube/user.pem", h.pemOf(plane.Version1Certificate(master)))
		h.write(defaultPath, kubeconfig(direct(), withPair+", exec: {apiVersion: client.authentication.k8s.io/v1beta1, command: 'false'}"))
	},
	"the server's certificate as the CA": func(h *home) {
		h.write(defaultPath, kubeconfig(server(plane.A.Direct().URL, "server.crt"), withToken))
	},
	"merged list": func(h *home) {
		h.write("a/token", cluster.WeirToken+"\n")
		h.write("a/config", "current-context: ''\nusers: [{name: me, user: {tokenFile: token}}]\n")
		h.write("b/ca.crt", string(plane.A.Direct().CA))
		fields := fmt.Sprintf("server: %q, certificate-authority: ca.crt", plane.A.Direct().URL)
		h.write("b/config", kubeconfig(fields, "token: "+cluster.BobToken))
		h.write("c/config", "current-context: other\nclusters: [{name: main, cluster: {tls-server-name: other}}]\n")
		h.write("empty", "")
		h.setenv("KUBECONFIG=:missing:empty:a/config::b/config:c/config:")
	},
	"empty, null, repeated and wrapped values": func(h *home) {
		ca := base64.StdEncoding.EncodeToString(plane.A.Direct().CA)
		fields := fmt.Sprintf(`server: %q, certificate-authority: "", certificate-authority-data: "%s\n%s\n", proxy-url: "", tls-server-name: ""`,
			plane.A.Direct().URL+"/", ca[:76], ca[76:])
		text := kubeconfig(fields, withToken+`, tokenFile: missing, as: "", client-key-data: "", exec: null`)
		text = strings.Replace(text, "contexts: [", "contexts: [{name: unfinished, context: {}}, ", 1)
		text = strings.Replace(text, "users: [", "users: [{name: old, user: {auth-provider: {name: gcp, config: null}}}, ", 1)
		h.write(defaultPath, "\ufeff"+strings.ReplaceAll("current-context: old\n"+text, "\n", "\r\n"))
	},
	"plugin by a relative path": func(h *home) {
		const version = "client.authentication.k8s.io/v1beta1"
		credential := fmt.Sprintf(`{"apiVersion": %q, "kind": "ExecCredential", "status": {"token": %q}}`, version, cluster.WeirToken)
		h.write("credential", credential)
		check(h.t, os.Symlink("/bin/cat", h.dir+"/cat"))
		h.write(defaultPath, kubeconfig(direct(), "exec: {apiVersion: "+version+", command: ../cat, args: [credential], env: null}"))
	},
	"server without a scheme": func(h *home) {
		h.write(defaultPath, kubeconfig(server(startPlainGateway(h.t), "ca.crt"), withToken))
	},
}

func TestKubeconfigsThatKubectlAccepts(t *testing.T) {
	t.Parallel()
	for name, prepare := range accepted {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHome(t)
			prepare(h)
			kubectl := exec.CommandContext(t.Context(), plane.Program("kubectl"), "get", "--raw", listPath)
			kubectl.Dir, kubectl.Env = h.dir, h.env
			if output, err := kubectl.CombinedOutput(); err != nil {
				t.Fatalf("kubectl: %v\n%s", err, output)
			}
			h.serve("localhost:0").assertMirrors()
		})
	}
}

func TestMistakesAreLoggedWithCauseAndRemedy(t *testing.T) {
	t.Parallel()
	expired := master
	expired.Expired = true
	for _, mistake := range []struct{ name, cluster, user, message string }{
		{"token", direct(), "token: old", `401 Unauthorized.*log in again`},
		{"expired", direct(), withPair, `401 Unauthorized.*certificate has expired; renew it`},
		{"CA", server(plane.A.Direct().URL, "other-ca.crt"), withToken, `invalid peer certificate.*set certificate-authority`},
		{"name", direct() + ", tls-server-name: other", withToken, `not valid for name.*set tls-server-name`},
		{"proxy", hidden() + ", proxy-url: 'http://" + startProxy(t, "http") + "'", withToken, `from proxy-url.*407.*check USER:PASSWORD`},
	} {
		t.Run(mistake.name, func(t *testing.T) {
			h := newHome(t)
			h.write(".kube/user.pem", h.pemOf(plane.Version1Certificate(expired)))
			h.write(defaultPath, kubeconfig(mistake.cluster, mistake.user))
			w := h.serve("localhost:0")
			w.await(w.log, "WARN.*"+mistake.message)
		})
	}
}
