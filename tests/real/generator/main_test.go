// Package generator compares the reports of `weir bench` with a real apiserver's own counts. The tests run one at a time, because
// they read the counters of one apiserver.
package generator

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/benchrun"
	"weir.dev/tests/real/internal/cluster"
)

var (
	shared *cluster.Cluster
	// admin is the administrator's kubeconfig.
	admin string
)

func TestMain(m *testing.M) {
	os.Exit(cluster.Run(m, func(ctx context.Context) (_ *cluster.Cluster, err error) {
		if shared, err = cluster.Start(ctx, cluster.Options{NoWeir: true, Unseeded: true, SingleAPIServer: true}); err != nil {
			return nil, err
		}
		if admin, err = shared.WriteKubeconfig("admin", shared.A.Direct(), cluster.AdminToken); err != nil {
			return shared, err
		}
		return shared, fill(ctx)
	}))
}

func fill(ctx context.Context) error {
	return shared.WeirCommand(ctx, "bench", "fill", "--count=4", "--nodes=2", "--kubeconfig", admin).Run()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func start(t *testing.T, kubeconfig, words string) *benchrun.Run {
	t.Helper()
	run, err := benchrun.Start(t.Context(), cluster.WeirBinary(), shared.Dir, append(strings.Fields(words), "--idle=0s", "--kubeconfig", kubeconfig)...)
	check(t, err)
	t.Cleanup(run.Close)
	return run
}

// compare runs one round at two endpoints.
func compare(t *testing.T, a, b, words string) benchrun.Report {
	t.Helper()
	run, err := benchrun.Start(t.Context(), cluster.WeirBinary(), shared.Dir, append(strings.Fields(words), "--idle=0s", "--rounds=1", "--compare", a, b)...)
	check(t, err)
	return run.Finish()
}

// complete fails the test unless the run gets to its end.
func complete(t *testing.T, run *benchrun.Run) benchrun.Report {
	t.Helper()
	check(t, run.Finish().Err())
	return run.Finish()
}

func expectOutput(t *testing.T, report benchrun.Report, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(report.Output, part) {
			t.Errorf("no %q in\n%s", part, report.Output)
		}
	}
}

func write(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "file")
	check(t, os.WriteFile(file, []byte(text), 0o600))
	return file
}

// kubeconfig takes the fields of a cluster and of a user.
func kubeconfig(t *testing.T, server, user string) string {
	return write(t, "{current-context: a, contexts: [{name: a, context: {cluster: a, user: a}}], clusters: [{name: a, cluster: {"+server+"}}], "+
		"users: [{name: a, user: {"+user+"}}]}")
}

func direct(t *testing.T) string {
	return fmt.Sprintf("server: %q, certificate-authority: %q", shared.A.Direct().URL, write(t, string(shared.A.Direct().CA)))
}

// intercepted returns the administrator's kubeconfig for a proxy, which passes a request on unless handle returns true.
func intercepted(t *testing.T, handle func(http.ResponseWriter, *http.Request) bool) string {
	target, err := url.Parse(shared.A.Direct().URL)
	check(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(shared.A.Direct().CA)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !handle(w, r) {
			proxy.ServeHTTP(w, r)
		}
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	return kubeconfig(t, fmt.Sprintf("server: %q, insecure-skip-tls-verify: true", server.URL), "token: "+cluster.AdminToken)
}
