// Tests that a locally allowed watch ends with its permission or its token.

package localauth

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/client"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// workload is a namespace with a pod "agent" of the service account "agent", which may read config maps. The pod's
// node has the namespace's name, and the pod names the config map "settings".
type workload struct {
	fixture
	namespace          string
	podUID, accountUID string
}

// workloadMirrors are the resources that a workload's tests need.
var workloadMirrors = []string{"pods", "configmaps"}

func newWorkload(t *testing.T, plane *cluster.Cluster, namespace string) workload {
	w := workload{fixture: newFixture(t, plane, namespace), namespace: namespace}
	w.accountUID = w.createNamed(core(namespace, "serviceaccounts"), "agent")
	w.podUID = w.createPod(namespace, newPod("agent", namespace, reference{volume, "settings"}))
	w.grant(namespace, "agent", account("", "agent"), readRule("configmaps"))
	return w
}

func (w workload) podToken() credential {
	return w.accountToken(w.namespace, "agent", boundTo("Pod", "agent"))
}

func (w workload) settingsWatch() string {
	return watch(configMaps.path(w.namespace), named("settings"))
}

func (w workload) removePod()     { w.remove(pods.path(w.namespace) + "/agent") }
func (w workload) removeAccount() { w.remove(core(w.namespace, "serviceaccounts") + "/agent") }

// TestAU07_LocallyAllowedWatchesEndWhenAccessIsRevoked removes one input of a local decision. Nothing but that change
// can end the watch in time: weir keeps a pod-bound token for ten minutes, and a certificate for ever.
func TestAU07_LocallyAllowedWatchesEndWhenAccessIsRevoked(t *testing.T) {
	t.Parallel()
	for _, revocation := range []struct {
		name       string
		credential func(workload) credential
		revoke     func(workload)
	}{
		{"deleted binding", workload.podToken, func(w workload) { w.remove(rbacPath(w.namespace, "rolebindings", "agent")) }},
		{"narrowed cluster role", func(w workload) credential {
			w.grant("", w.namespace, user(w.namespace), readRule("configmaps"))
			return w.certificate(w.namespace)
		}, func(w workload) { w.putRole("", w.namespace, readRule("configmaps", "other")) }},
		{"deleted pod", workload.podToken, workload.removePod},
		{"replaced pod", workload.podToken, func(w workload) {
			w.removePod()
			w.createPod(w.namespace, newPod("agent", w.namespace))
		}},
		{"deleted account", workload.podToken, workload.removeAccount},
		{"replaced account", workload.podToken, func(w workload) {
			w.removeAccount()
			w.createNamed(core(w.namespace, "serviceaccounts"), "agent")
		}},
		{"deleted secret", func(w workload) credential {
			w.createNamed(secrets.path(w.namespace), "anchor")
			return w.accountToken(w.namespace, "agent", boundTo("Secret", "anchor"))
		}, func(w workload) { w.remove(secrets.path(w.namespace) + "/anchor") }},
		{"deleted pod of a kubelet", func(w workload) credential { return w.kubelet(w.namespace) }, workload.removePod},
	} {
		t.Run(revocation.name, func(t *testing.T) {
			t.Parallel()
			w := newWorkload(t, shared, strings.ReplaceAll(revocation.name, " ", "-"))
			credential := revocation.credential(w)
			var flags []string
			if revocation.name == "deleted secret" {
				// weir watches no Secrets, so only the periodic authentication shows this revocation.
				flags = shortInterval
			}
			p := w.startWeir(workloadMirrors, flags...)
			p.awaitPods(w)
			bystander := p.watchLocally(p.caller(w.certificate("bystander", "system:masters")), w.settingsWatch())
			c := p.caller(credential)
			stream := p.watchLocally(c, w.settingsWatch())
			revocation.revoke(w)
			p.assertEnds(stream, c, w.settingsWatch())
			p.assertDelivers(w.namespace, "settings", bystander)
		})
	}
}

// awaitPods waits until the local authorizer knows the workload's pod.
func (p proxy) awaitPods(w workload) {
	p.t.Helper()
	p.awaitLocal(p.caller(w.kubelet(w.namespace)), w.settingsWatch())
}

// TestWatchesOfATerminatingPodEnd waits out the minute for which the apiserver accepts such a pod's token.
func TestWatchesOfATerminatingPodEnd(t *testing.T) {
	if !modes.IsLong() {
		t.Skip("takes over a minute")
	}
	t.Parallel()
	w := newWorkload(t, shared, "terminating")
	w.write(http.MethodPatch, pods.path(w.namespace)+"/agent", map[string]any{"metadata": map[string]any{"finalizers": []string{"weir.test/keep"}}})
	p := w.startWeir(workloadMirrors)
	p.awaitPods(w)
	c := p.caller(w.podToken())
	stream := p.watchLocally(c, w.settingsWatch())
	w.removePod()
	wait.Sleep(t.Context(), leeway)
	p.assertEnds(stream, c, w.settingsWatch())
}

// leeway is the time for which the apiserver accepts a token after its expiry.
const leeway = time.Minute

// expiringToken signs a pod-bound token. The apiserver issues none that lasts less than ten minutes.
func (w workload) expiringToken(expiry time.Time) credential {
	issued := expiry.Add(-time.Hour).Unix()
	token, err := cluster.SignToken(w.plane.ServiceAccountKey(), map[string]any{
		"iss": "https://localhost", "aud": []string{"https://localhost"}, "sub": accountUser(w.namespace, "agent"),
		"exp": expiry.Unix(), "iat": issued, "nbf": issued,
		"kubernetes.io": map[string]any{
			"namespace":      w.namespace,
			"serviceaccount": map[string]string{"name": "agent", "uid": w.accountUID},
			"pod":            map[string]string{"name": "agent", "uid": w.podUID},
		},
	})
	if err != nil {
		w.t.Fatal(err)
	}
	return credential{description: "token that expires at " + expiry.String(), token: token}
}

// TestWatchesOfAnExpiredTokenEnd uses a token near the end of the leeway. In the long mode the token is still
// valid when the watch opens.
func TestWatchesOfAnExpiredTokenEnd(t *testing.T) {
	t.Parallel()
	w := newWorkload(t, shared, "expired")
	p := w.startWeir(workloadMirrors)
	p.awaitPods(w)
	p.awaitLocal(p.caller(w.podToken()), w.settingsWatch())
	// On a busy machine the apiserver may reject a token before its watch is open. The next attempt has a new one.
	wait.Eventually(t, "a watch opens", timeout, func() error {
		expiry := time.Now().Add(5*time.Second - modes.Pick(leeway, 0))
		c := p.caller(w.expiringToken(expiry))
		stream, err := c.through.Watch(t.Context(), w.settingsWatch())
		if err != nil {
			return err
		}
		defer stream.Close()
		if !client.FromMirror(stream.Header) {
			return errors.New(stream.Header.Get(client.AnsweredByHeader))
		}
		wait.Sleep(t.Context(), time.Until(expiry.Add(leeway)))
		p.assertEnds(stream, c, w.settingsWatch())
		return nil
	})
}
