// A benchmark of the delay that a group bears for each write of its Lease, as from an admission webhook that times out.

package sharding

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admission/v1"
	registrationv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"weir.dev/tests/real/internal/wait"
	"weir.dev/tests/real/sharding/internal/history"
)

// observed is the time for each delay. It is three times the 12 s after which a member closes its slots.
const observed = 36 * time.Second

// BenchmarkSlowLease raises the delay until a slot closes, in an idle group with the protocol's real times.
func BenchmarkSlowLease(b *testing.B) {
	for _, c := range []struct {
		members      int
		milliseconds []time.Duration
	}{{3, []time.Duration{1000, 1500, 2000, 2500, 3000, 4000}}, {32, []time.Duration{100, 150, 200, 250, 300, 400, 600}}} {
		b.Run(fmt.Sprint(c.members, " members"), func(b *testing.B) {
			g := newGroup(b, gateOff, createObjects(b, 0, nil), goMember(b))
			g.scale = 1
			g.grow(c.members)
			delay := delayLeaseWrites(b, g.namespace)
			for _, milliseconds := range c.milliseconds {
				delay.Store(int64(milliseconds * time.Millisecond))
				fewest := g.fewestOpenSlots(observed)
				fmt.Printf("%d members, %d ms for each write: at least %d slots were open\n", c.members, milliseconds, fewest)
				if fewest < history.Slots {
					break
				}
			}
		})
	}
}

func (g *group) fewestOpenSlots(duration time.Duration) int {
	fewest := history.Slots
	for began := time.Now(); time.Since(began) < duration; wait.Sleep(g.t.Context(), 100*time.Millisecond) {
		open := 0
		for _, m := range g.live() {
			open += m.current().Open
		}
		fewest = min(fewest, open)
	}
	return fewest
}

// delayLeaseWrites installs a webhook that admits each update of a Lease in the namespace after the returned duration.
func delayLeaseWrites(t testing.TB, namespace string) *atomic.Int64 {
	var delay atomic.Int64
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var review admissionv1.AdmissionReview
		if json.NewDecoder(r.Body).Decode(&review) != nil || review.Request == nil {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		wait.Sleep(r.Context(), time.Duration(delay.Load()))
		review.Response = &admissionv1.AdmissionResponse{UID: review.Request.UID, Allowed: true}
		_ = json.NewEncoder(w).Encode(review)
	}))
	certificate, err := plane.ServerCertificate()
	must(t, err)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	_, err = admin.AdmissionregistrationV1().ValidatingWebhookConfigurations().Create(t.Context(), &registrationv1.ValidatingWebhookConfiguration{
		ObjectMeta: metav1.ObjectMeta{Name: namespace},
		Webhooks: []registrationv1.ValidatingWebhook{{
			Name: "slow.example.weir.dev", SideEffects: new(registrationv1.SideEffectClassNone), AdmissionReviewVersions: []string{"v1"},
			ClientConfig:      registrationv1.WebhookClientConfig{URL: &server.URL, CABundle: plane.A.Direct().CA},
			NamespaceSelector: &metav1.LabelSelector{MatchLabels: map[string]string{corev1.LabelMetadataName: namespace}},
			Rules: []registrationv1.RuleWithOperations{{
				Operations: []registrationv1.OperationType{registrationv1.Update},
				Rule:       registrationv1.Rule{APIGroups: []string{"coordination.k8s.io"}, APIVersions: []string{"v1"}, Resources: []string{"leases"}},
			}},
		}},
	}, metav1.CreateOptions{})
	must(t, err)
	return &delay
}
