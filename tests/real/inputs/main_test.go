// Package inputs gives weir the kubeconfigs, certificates and flag values that operators have. kubectl must accept each
// kubeconfig first, and kube-apiserver judges each certificate.
package inputs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

const (
	listPath = "/api/v1/namespaces?resourceVersion=0"
	patience = 90 * time.Second
)

// plane is the control plane of this run.
var plane *cluster.Cluster

var master = cluster.ClientCertificate{Name: "operator", Groups: []string{"system:masters"}}

func TestMain(m *testing.M) {
	modes.SetParallelism(4)
	os.Exit(cluster.Run(m, func(ctx context.Context) (*cluster.Cluster, error) {
		var err error
		plane, err = cluster.Start(ctx, cluster.Options{
			NoWeir: true, SingleAPIServer: true, Unseeded: true, Flags: headerFlags, Arguments: []string{cluster.AccessLogFlag},
		})
		return plane, err
	}))
}

func pkiFile(name string) string { return filepath.Join(plane.Dir, "pki", name) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// home is the home and working directory of one user, with that user's environment.
type home struct {
	t   *testing.T
	dir string
	env []string
}

func newHome(t *testing.T) *home {
	dir := t.TempDir()
	return &home{t, dir, []string{"HOME=" + dir, "PATH=" + os.Getenv("PATH"), "NO_COLOR=1"}}
}

func (h *home) setenv(variables ...string) { h.env = append(h.env, variables...) }

func (h *home) write(name, content string) {
	path := filepath.Join(h.dir, name)
	check(h.t, os.MkdirAll(filepath.Dir(path), 0o700))
	check(h.t, os.WriteFile(path, []byte(content), 0o600))
}

// pemOf encodes a newly issued certificate, followed by its key.
func (h *home) pemOf(pair tls.Certificate, err error) string {
	check(h.t, err)
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	check(h.t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]})) +
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
}

// weir is a `weir serve` process that mirrors namespaces.
type weir struct {
	t *testing.T
	// output is the file with its standard output, and log the one with its standard error.
	output, log string
}

// serve starts weir with the apiserver's serving certificate.
func (h *home) serve(listen string, flags ...string) weir {
	arguments := []string{
		"serve", "--listen", listen, "--mirror", "namespaces",
		"--tls-cert-file", pkiFile("server.crt"), "--tls-private-key-file", pkiFile("server.key"),
	}
	return h.start(append(arguments, flags...)...)
}

func (h *home) start(arguments ...string) weir {
	w := weir{h.t, filepath.Join(h.dir, "output"), filepath.Join(h.dir, "log")}
	command := plane.WeirCommand(h.t.Context(), append(arguments, "--until-stdin-ends")...)
	output, err := os.Create(w.output)
	check(h.t, err)
	defer output.Close()
	log, err := os.Create(w.log)
	check(h.t, err)
	defer log.Close()
	command.Dir, command.Env, command.Stdout, command.Stderr = h.dir, h.env, output, log
	// The open pipe ties weir to this process.
	_, err = command.StdinPipe()
	check(h.t, err)
	check(h.t, command.Start())
	h.t.Cleanup(func() { _ = command.Wait() })
	return w
}

// await waits for a match in one of weir's files, and returns its last group.
func (w weir) await(file, pattern string) string {
	w.t.Helper()
	var match []string
	wait.Eventually(w.t, pattern, patience, func() error {
		text, _ := os.ReadFile(file)
		if match = regexp.MustCompile(pattern).FindStringSubmatch(string(text)); match == nil {
			log, _ := os.ReadFile(w.log)
			return fmt.Errorf("no match; the log is:\n%s", log)
		}
		return nil
	})
	return match[len(match)-1]
}

// endpoint waits until weir is ready.
func (w weir) endpoint() client.Endpoint {
	w.t.Helper()
	port := w.await(w.output, `(?m)^ready: https://.*:(\d+)\n`)
	return client.Endpoint{Name: "weir", URL: "https://127.0.0.1:" + port, CA: plane.A.Direct().CA}
}

// assertMirrors checks a mirrored read, which needs weir's own credentials, and one that is passed through.
func (w weir) assertMirrors() {
	w.t.Helper()
	c := client.New(w.endpoint(), cluster.AdminToken, "inputs")
	defer c.Close()
	awaitMirror(w.t, c)
	if client.FromMirror(c.Get(w.t, "/version").Header) {
		w.t.Error("/version was not passed through")
	}
}

func awaitMirror(t *testing.T, c *client.Client) {
	t.Helper()
	wait.Eventually(t, "a list from the mirror", patience, func() error {
		response := c.Must(t, client.Request{Path: listPath})
		if response.Status != http.StatusOK || !client.FromMirror(response.Header) {
			return fmt.Errorf("%d from %q", response.Status, response.Header.Get(client.AnsweredByHeader))
		}
		return nil
	})
}
