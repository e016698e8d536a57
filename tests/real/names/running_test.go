// Tests what `weir doctor` says about running processes.

package names

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

func TestDoctorWarnsBeforeTheMemoryLimit(t *testing.T) {
	r := newRelease(t, "full")
	for i := range 6 {
		createUntilEnd(t, r.path("configmaps"), fmt.Sprint("large-", i), "", `"data": {"x": %q}`, strings.Repeat("x", 512<<10))
	}
	config := kubeconfig(t, cluster.AdminToken)
	for _, c := range []struct{ limit, result, words string }{
		{"16Mi", "success", "in full/weir-serve"},
		{"4Mi", "warning", "in full/weir-serve raise --memory-limit to 256Mi"},
		{"1Mi", "warning", "has abandoned a mirror"},
	} {
		t.Run(c.limit, func(t *testing.T) {
			r.addWeir(t, "serve", adminAddress(t, startWeir(t, false, cluster.AdminToken, "cm", "--memory-limit", c.limit).reader))
			wait.Eventually(t, "the doctor says so", timeout, func() error {
				return doctor(t, config, "--role", "shard", "--mirror", "cm").find(c.result, "fit in the memory limit", c.words)
			})
		})
	}
}

func TestDoctorAndGaugeFollowAReloadedCertificate(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(plane.Reissue("reloaded"))
	config, err := plane.WriteCertificateKubeconfig(label(t), plane.A.Direct(), cluster.ClientCertificate{Name: "root", Groups: []string{"system:masters"}})
	must(err)
	process, _ := startProcess(t, "serve", frontProxyFlags("proxy", "ca.crt"), "--kubeconfig", config, "--listen", "127.0.0.1:0",
		"--admin", "127.0.0.1:0", "--tls-cert-file", pki("reloaded.crt"), "--tls-private-key-file", pki("reloaded.key"), "--audit-webhook-config-file", config)
	address := adminAddress(t, process)

	expired, err := plane.Certificate(cluster.ClientCertificate{Name: "old", Expired: true})
	must(err)
	leaf, err := x509.ParseCertificate(expired.Certificate[0])
	must(err)
	key, err := x509.MarshalPKCS8PrivateKey(expired.PrivateKey)
	must(errors.Join(err,
		os.WriteFile(pki("reloaded.crt"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf.Raw}), 0o600),
		os.WriteFile(pki("reloaded.key"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600)))
	want := fmt.Sprintf("\nweir_certificate_expiration_timestamp_seconds{certificate=\"serving\"} %d\n", leaf.NotAfter.Unix())
	wait.Eventually(t, "the gauge has the new date", timeout, func() error {
		response, err := http.Get("http://" + address + "/metrics")
		must(err)
		defer response.Body.Close()
		if metrics, _ := io.ReadAll(response.Body); !strings.Contains(string(metrics), want) {
			return fmt.Errorf("the metrics lack %q", want)
		}
		return nil
	})

	found := doctor(t, config, "--role", "shard", "--mirror", "cm", "--admin", address)
	found.expect(t, "error", "the serving certificate", "expired at")
	for _, name := range []string{"client-ca", "front-proxy", "upstream-ca", "upstream-client", "audit-webhook-ca", "audit-webhook-client"} {
		found.expect(t, "success", "the "+name+" certificate", "expires at")
	}
}
