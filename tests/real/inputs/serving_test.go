// A wrong upstream and an expired certificate, as a kubelet's probe sees them.

package inputs

import (
	"crypto/elliptic"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

func TestServingNeedsAnAPIServerAndAValidCertificate(t *testing.T) {
	t.Parallel()
	relay, err := cluster.NewRelay()
	check(t, err)
	defer relay.Close()
	relay.Refuse(true)
	relay.SetTarget(plane.A.Direct().URL[len("https://"):])
	h := newHome(t)
	h.write(defaultPath, kubeconfig(direct(), withToken))
	h.write("tls.pem", h.pemOf(selfSigned(elliptic.P256(), time.Now().Add(-time.Minute))))
	w := h.start("serve", "--listen", "localhost:0", "--admin", "127.0.0.1:0", "--upstream", "https://"+relay.Addr(),
		"--tls-cert-file", "tls.pem", "--tls-private-key-file", "tls.pem")
	admin := w.await(w.output, `admin: (.*)\n`)
	awaitPage := func(path string, status int, page string) {
		t.Helper()
		wait.Eventually(t, path, patience, func() error {
			response, err := http.Get(admin + path)
			check(t, err)
			defer response.Body.Close()
			if body, _ := io.ReadAll(response.Body); response.StatusCode != status || string(body) != page {
				return fmt.Errorf("%d %q, want %q", response.StatusCode, body, page)
			}
			return nil
		})
	}
	awaitPage("/readyz", http.StatusOK, "ok")
	awaitPage("/readyz?serving", http.StatusServiceUnavailable, "apiserver reachable\nserving certificate valid\n")
	relay.Refuse(false)
	awaitPage("/readyz?serving", http.StatusServiceUnavailable, "serving certificate valid\n")
	h.write("tls.pem", h.pemOf(selfSigned(elliptic.P256(), time.Now().Add(time.Hour))))
	awaitPage("/readyz?serving", http.StatusOK, "ok")
}
