// Tests of serving certificate rotation.

package suite

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// servedCertificateSerial returns the serial number of the certificate served on a new connection.
func servedCertificateSerial(t *testing.T, at client.Endpoint) string {
	t.Helper()
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(at.CA)
	connection, err := tls.Dial("tcp", strings.TrimPrefix(at.URL, "https://"), &tls.Config{RootCAs: pool})
	if err != nil {
		t.Fatal(err)
	}
	defer connection.Close()
	return connection.ConnectionState().PeerCertificates[0].SerialNumber.String()
}

// TestServingCertificateRotationKeepsWatchesOpen replaces the serving certificate files during a
// watch: first with a mismatched key, then with a valid pair.
func TestServingCertificateRotationKeepsWatchesOpen(t *testing.T) {
	t.Parallel()
	if plane.Weir.Plain {
		t.Skip("cannot replace the serving certificate in plain mode")
	}
	const name = "replaced"
	w, err := plane.StartOnAllAddresses(t.Context(), name, []string{"configmaps"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Kill)
	at, ns := w.Endpoint(0), createNamespace(t)
	reader := client.New(at, cluster.AdminToken, uniqueUserAgent(t, "reader"))
	t.Cleanup(reader.Close)
	first := servedCertificateSerial(t, at)
	body := func(name string) []byte {
		return fmt.Appendf(nil, `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":%q}}`, name)
	}
	upstream := upstreamClient(t, cluster.AdminToken)
	revision := write(t, upstream, http.MethodPost, configMaps.collectionPath(ns), body("before"))
	stream := watchMirrored(t, reader, fmt.Sprintf("%s?watch=1&resourceVersion=%d", configMaps.collectionPath(ns), revision))
	defer stream.Close()

	if err := plane.CorruptKey(name); err != nil {
		t.Fatal(err)
	}
	warned := func() error {
		if !strings.Contains(w.Process().Tail(), "keeping the previous ones") {
			return fmt.Errorf("not logged yet")
		}
		return nil
	}
	wait.Eventually(t, "the mismatched key is detected", wait.Timeout, warned)
	if stillOpen := servedCertificateSerial(t, at); stillOpen != first {
		t.Errorf("certificate is %s after a mismatched key, want %s", stillOpen, first)
	}
	if err := plane.Reissue(name); err != nil {
		t.Fatal(err)
	}
	wait.Eventually(t, "the new certificate is served", wait.Timeout, func() error {
		if servedCertificateSerial(t, at) == first {
			return fmt.Errorf("still the old certificate")
		}
		return nil
	})
	write(t, upstream, http.MethodPost, configMaps.collectionPath(ns), body("after"))
	if event := stream.Must(t, waitTimeout); event.Type != "ADDED" {
		t.Errorf("unexpected watch event %s", event.Type)
	}
}
