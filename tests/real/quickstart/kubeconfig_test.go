// Tests of the kubeconfig that `weir serve --write-kubeconfig` writes.

package quickstart

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

const (
	own        = ".kube/config"
	written    = "weir.kubeconfig"
	configMaps = "/api/v1/configmaps?resourceVersion=0"
)

// fields is an entry of a kubeconfig. A []byte becomes base64, as the keys that end in -data need it.
type fields = map[string]any

// keyPair is a client certificate and its key in PEM.
type keyPair struct{ certificate, key []byte }

func issue(t *testing.T, name string, groups ...string) keyPair {
	t.Helper()
	issued, err := plane.Certificate(cluster.ClientCertificate{Name: name, Groups: groups})
	if err != nil {
		t.Fatal(err)
	}
	key, err := x509.MarshalECPrivateKey(issued.PrivateKey.(*ecdsa.PrivateKey))
	if err != nil {
		t.Fatal(err)
	}
	return keyPair{
		certificate: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issued.Certificate[0]}),
		key:         pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: key}),
	}
}

func (p keyPair) embedded() fields {
	return fields{"client-certificate-data": p.certificate, "client-key-data": p.key}
}

// writeOwn writes ~/.kube/config for the control plane.
func (h *home) writeOwn(user fields, namespace string) {
	h.t.Helper()
	server := plane.A.Direct()
	config, err := json.Marshal(fields{
		"apiVersion": "v1", "kind": "Config", "current-context": "local",
		"clusters": []fields{{"name": "local", "cluster": fields{"server": server.URL, "certificate-authority-data": server.CA}}},
		"users":    []fields{{"name": "local", "user": user}},
		"contexts": []fields{{"name": "local", "context": fields{"cluster": "local", "user": "local", "namespace": namespace}}},
	})
	if err != nil {
		h.t.Fatal(err)
	}
	h.write(own, config, 0o600)
}

func (h *home) serve(args ...string) (*cluster.Process, string) {
	h.t.Helper()
	return h.start(append([]string{"serve", "--mirror", "configmaps", "--write-kubeconfig", written}, args...)...)
}

func (h *home) whoami(kubeconfig string, args ...string) string {
	h.t.Helper()
	const identity = "jsonpath={.status.userInfo.username} {.status.userInfo.groups}"
	return h.kubectl(kubeconfig, append([]string{"auth", "whoami", "-o", identity}, args...)...)
}

func (h *home) writtenToken() string {
	h.t.Helper()
	return h.kubectl(written, "config", "view", "--raw", "-o", "jsonpath={.users[0].user.token}")
}

func pki(name string) string { return filepath.Join(plane.Dir, "pki", name) }

// TestTheWrittenKubeconfigWorksForEveryKindOfUser compares the user through weir with the user without it.
func TestTheWrittenKubeconfigWorksForEveryKindOfUser(t *testing.T) {
	admin := issue(t, "kubernetes-admin", "system:masters")
	plugin := func(h *home, status fields) fields {
		const version = "client.authentication.k8s.io/v1"
		credential, err := json.Marshal(fields{"apiVersion": version, "kind": "ExecCredential", "status": status})
		if err != nil {
			h.t.Fatal(err)
		}
		// The script is an argument: running a file that was just written can fail while other tests fork.
		script := fmt.Sprintf("printf %%s '%s'", credential)
		return fields{"exec": fields{"apiVersion": version, "command": "/bin/sh", "args": []string{"-c", script}, "interactiveMode": "Never"}}
	}
	for _, c := range []struct {
		name  string
		user  func(h *home) fields
		flags []string
	}{
		{name: "kind and kubeadm", user: func(*home) fields { return admin.embedded() }},
		{name: "k3s", user: func(*home) fields {
			return keyPair{slices.Concat(admin.certificate, plane.A.Direct().CA), admin.key}.embedded()
		}},
		{name: "minikube", user: func(h *home) fields {
			return fields{
				"client-certificate": h.write(".minikube/client.crt", admin.certificate, 0o600),
				"client-key":         h.write(".minikube/client.key", admin.key, 0o600),
			}
		}},
		{name: "certificate and token", user: func(*home) fields {
			user := admin.embedded()
			user["token"] = cluster.BobToken
			return user
		}},
		{name: "certificate from a plugin", user: func(h *home) fields {
			return plugin(h, fields{"clientCertificateData": string(admin.certificate), "clientKeyData": string(admin.key)})
		}},
		{name: "token from a plugin", user: func(h *home) fields { return plugin(h, fields{"token": cluster.AdminToken}) }},
		{name: "relative token file", user: func(h *home) fields {
			h.write(".kube/token", []byte(cluster.AdminToken+"\n"), 0o600)
			return fields{"tokenFile": "token"}
		}},
		{name: "front proxy", user: func(*home) fields { return admin.embedded() }, flags: []string{
			"--client-ca-file", pki("ca.crt"), "--proxy-client-cert-file", pki("proxy.crt"), "--proxy-client-key-file", pki("proxy.key"),
		}},
		{name: "serving certificate", user: func(*home) fields { return admin.embedded() }, flags: []string{
			"--tls-cert-file", pki("server.crt"), "--tls-private-key-file", pki("server.key"),
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			h := newHome(t)
			h.writeOwn(c.user(h), "")
			h.serve(c.flags...)
			h.readMirror(written, configMaps)
			if through, direct := h.whoami(written), h.whoami(own); through != direct {
				t.Errorf("the user is %s through weir, and %s without it", through, direct)
			}
		})
	}
}

// grantConfigMaps lets a user do anything with config maps, and nothing else.
func grantConfigMaps(h *home, user string) {
	h.t.Helper()
	const rbac = "/apis/rbac.authorization.k8s.io/v1/"
	role := fmt.Sprintf(`{"metadata":{"name":%q},"rules":[{"apiGroups":[""],"resources":["configmaps"],"verbs":["*"]}]}`, user)
	binding := fmt.Sprintf(`{"metadata":{"name":%[1]q},"roleRef":{"kind":"ClusterRole","name":%[1]q},"subjects":[{"kind":"User","name":%[1]q}]}`, user)
	admin := plane.Upstream(cluster.AdminToken, h.t.Name())
	defer admin.Close()
	_, roleErr := admin.Write(h.t.Context(), http.MethodPost, rbac+"clusterroles", []byte(role))
	_, bindingErr := admin.Write(h.t.Context(), http.MethodPost, rbac+"clusterrolebindings", []byte(binding))
	if err := errors.Join(roleErr, bindingErr); err != nil {
		h.t.Fatal(err)
	}
	wait.Eventually(h.t, "the apiserver applies the role", waitTimeout, func() error {
		_, _, err := h.try(own, "get", "--raw", configMaps)
		return err
	})
}

func TestTheTokenHasTheRightsOfWeirsUserAndStaysSecret(t *testing.T) {
	t.Parallel()
	h := newHome(t)
	h.env = append(h.env, "WEIR_LOG=trace")
	h.writeOwn(issue(t, "editor").embedded(), "kube-public")
	grantConfigMaps(h, "editor")
	process, url := h.serve("--audit", "configmaps", "--audit-log-path", "audit.log")

	h.kubectl(written, "create", "configmap", "through-weir")
	if got := h.kubectl(own, "get", "configmap", "through-weir", "-o", "jsonpath={.metadata.namespace}"); got != "kube-public" {
		t.Errorf("the config map is in %q, want the context's namespace", got)
	}
	wait.Eventually(t, "a watch of the mirror has the config map", waitTimeout, func() error {
		if events := h.readMirror(written, configMaps+"&watch=1&timeoutSeconds=1"); !strings.Contains(events, "through-weir") {
			return errors.New("it is missing")
		}
		return nil
	})
	if _, stderr, _ := h.try(written, "get", "secrets"); !strings.Contains(stderr, `User "editor" cannot list`) {
		t.Errorf("a list of secrets gave %q, want the apiserver's refusal", stderr)
	}

	token := h.writtenToken()
	ca := h.kubectl(written, "config", "view", "--raw", "-o", "jsonpath={.clusters[0].cluster.certificate-authority-data}")
	weir := client.Endpoint{Name: "weir", URL: url, CA: decodeBase64(t, ca)}
	for _, c := range []struct {
		name   string
		client *client.Client
		want   int
	}{
		{"the token", client.New(weir, token, t.Name()), http.StatusOK},
		{"no token", client.New(weir, "", t.Name()), http.StatusForbidden},
		{"a longer token", client.New(weir, token+"0", t.Name()), http.StatusUnauthorized},
		{"another user's token", client.New(weir, cluster.BobToken, t.Name()), http.StatusForbidden},
		{"the token at the apiserver", plane.Upstream(token, t.Name()), http.StatusUnauthorized},
	} {
		if got := c.client.Must(t, client.Request{Path: configMaps}).Status; got != c.want {
			t.Errorf("%s: status %d, want %d", c.name, got, c.want)
		}
		c.client.Close()
	}

	process.Shutdown(waitTimeout)
	events := readFile(t, filepath.Join(h.dir, "audit.log"))
	if !bytes.Contains(events, []byte(`"username":"editor"`)) {
		t.Errorf("weir's audit log does not name the user:\n%s", events)
	}
	if bytes.Contains(slices.Concat(events, readFile(t, process.Log)), []byte(token)) {
		t.Error("the token is in weir's log or audit log")
	}
}

func TestEachStartWritesAPrivateFileWithANewToken(t *testing.T) {
	t.Parallel()
	h := newHome(t)
	h.writeOwn(issue(t, "restarter", "system:masters").embedded(), "")
	path := h.write(written, nil, 0o644)
	first, _ := h.serve()
	old := h.writtenToken()
	first.Kill()
	// kubectl rewrites the file as YAML.
	h.kubectl(written, "config", "set-context", "--current", "--namespace", "other")

	h.serve()
	h.readMirror(written, configMaps)
	if _, stderr, _ := h.try(written, "--token", old, "get", "--raw", configMaps); !strings.Contains(stderr, "must be logged in") {
		t.Errorf("the first run's token gave %q, want 401", stderr)
	}
	if got := h.whoami(written, "--as", "jane"); !strings.HasPrefix(got, "jane ") {
		t.Errorf("with --as jane the user is %s", got)
	}
	if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
		t.Errorf("the file is %v (%v), want mode 0600", info, err)
	}
	if bytes.Contains(readFile(t, path), []byte("client-key")) {
		t.Error("the file has the user's key")
	}
}

func decodeBase64(t *testing.T, text string) []byte {
	t.Helper()
	decoded, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		t.Fatal(err)
	}
	return decoded
}
