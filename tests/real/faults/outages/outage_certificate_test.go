package outages

import (
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// When weir's own certificate expires, clients with good credentials get the apiserver's responses until it is renewed.
func TestOutageOwnCertificateExpires(t *testing.T) {
	const lifetime = 30 * time.Second // enough for weir to start and for the watches to open
	r := newFixture(t, cluster.Options{SingleAPIServer: true})
	credential, err := r.plane.NewExpiringCredential("expiring", lifetime)
	r.must(err)
	r.startWith(cluster.Deployment{Kubeconfig: credential.Kubeconfig, Mirrors: mirrorFlags(configMaps)}, topologies...)
	open := r.watchAll(mirror, configMaps)
	group := r.startInformers(1, configMaps)

	r.awaitExpiry(credential, lifetime)
	r.cut() // the apiserver authenticates a watch only when it opens

	r.expectWatchesEnd(open, configMaps)
	r.expectPassthrough("expired", configMaps)
	r.await("informers follow the apiserver", waitTimeout, func(w *weir) error {
		return errors.Join(group[w].contain("expired"), group[w].watch(passed))
	})
	r.awaitGauge(staleGauge, true)
	r.await("an error in the log names the cause", waitTimeout, func(w *weir) error { return w.logged("ERROR", "configmaps", "401") })

	r.must(credential.Renew(time.Hour))

	r.expectReturn("expired", configMaps)
	r.awaitGauge(staleGauge, false)
}

func (r *fixture) awaitExpiry(credential *cluster.ExpiringCredential, lifetime time.Duration) {
	r.t.Helper()
	certificate, err := credential.Load()
	r.must(err)
	staller := client.NewWithCertificate(r.plane.A.Direct(), certificate, "", "outages-direct")
	defer staller.Close()
	wait.Sleep(r.t.Context(), time.Until(certificate.Leaf.NotAfter))
	wait.Eventually(r.t, "the apiserver rejects the certificate", lifetime, func() error {
		response, err := staller.Send(r.t.Context(), client.Request{Path: configMaps.path()})
		if err == nil && response.Status != http.StatusUnauthorized {
			err = fmt.Errorf("status %d", response.Status)
		}
		return err
	})
}
