// Tests that the local authorizer is off where its decisions could differ from the apiserver's.

package localauth

import (
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
	"weir.dev/tests/real/internal/wait"
)

// startWithWebhook starts a control plane whose chain of authorizers contains the webhook.
func startWithWebhook(t *testing.T, mode string) *cluster.Cluster {
	return startCluster(t, cluster.Options{AuthorizationMode: mode, Flags: []string{
		"--authorization-webhook-config-file", webhookKubeconfig, "--authorization-webhook-version", "v1",
	}})
}

func TestDenyingWebhookFirstInTheChain(t *testing.T) {
	t.Parallel()
	plane := startWithWebhook(t, "Webhook,Node,RBAC")
	// RBAC allows both callers, and the webhook denies the second.
	start := func(t *testing.T, namespace string, mayReadFlagz bool, arguments ...string) (p proxy, path string, allowed, blocked caller) {
		w := newWorkload(t, plane, namespace)
		if mayReadFlagz {
			p = w.startWeir(workloadMirrors, arguments...)
		} else {
			p = w.startWeirAs(w.tokenWithPrintedRoles(), workloadMirrors, arguments...)
		}
		name := accountUser(namespace, "agent")
		allowed = p.caller(w.certificate(name))
		p.awaitUpstream(allowed, w.settingsWatch())
		return p, w.settingsWatch(), allowed, p.caller(w.certificate(name, blockedGroup))
	}

	t.Run("auto turns the local authorizer off", func(t *testing.T) {
		p, path, allowed, blocked := start(t, "automatic", true)
		p.awaitReason("flagz")
		p.assertReviewed(allowed, path, outcome.isServedByMirror)
		p.assertReviewed(blocked, path, outcome.isRefused)
		if err := p.hasInfo("authorizers", "none"); err != nil {
			t.Error(err)
		}
	})

	t.Run("flagz overrules a false promise", func(t *testing.T) {
		p, path, allowed, blocked := start(t, "overruled", true, "--upstream-authorizers", "Node,RBAC")
		p.awaitReason("flagz_contradicts_flag")
		p.assertReviewed(allowed, path, outcome.isServedByMirror)
		p.assertReviewed(blocked, path, outcome.isRefused)
	})

	t.Run("the cross-check finds a false promise", func(t *testing.T) {
		p, path, allowed, blocked := start(t, "promised", false, "--upstream-authorizers", "RBAC")
		p.repeatUntil("a cross-check agrees", allowed, path, func() error {
			if p.metrics()[crossChecksAgreed] == 0 {
				return fmt.Errorf("none yet: %s", p.state())
			}
			return p.hasInfo("authorizers", "RBAC")
		})
		bystander := p.watchLocally(allowed, path)
		stream := p.openLocally(blocked, path)
		p.repeatUntil("the local authorizer is off", blocked, path, func() error { return p.hasInfo("authorizers", "none") })
		p.assertEnds(stream, blocked, path)
		if p.metrics()[crossChecksDenied] == 0 || p.hasInfo("reason", "cross_check") != nil {
			t.Errorf("the metrics do not name the cross-check: %s", p.state())
		}
		p.assertReviewed(blocked, path, outcome.isRefused)
		p.assertReviewed(allowed, path, outcome.isServedByMirror)
		p.assertDelivers("promised", "settings", bystander)
	})
}

// webhookFirst is an --authorization-config file. Its parameter is the webhook's kubeconfig.
const webhookFirst = `apiVersion: apiserver.config.k8s.io/v1
kind: AuthorizationConfiguration
authorizers:
- type: Webhook
  name: first
  webhook:
    timeout: 10s
    subjectAccessReviewVersion: v1
    matchConditionSubjectAccessReviewVersion: v1
    failurePolicy: NoOpinion
    connectionInfo: {type: KubeConfigFile, kubeConfigFile: %q}
- {type: Node, name: node}
- {type: RBAC, name: rbac}
`

func TestNamedAuthorizersBesideAnAuthorizationConfig(t *testing.T) {
	t.Parallel()
	plane := startCluster(t, cluster.Options{Authorization: fmt.Sprintf(webhookFirst, webhookKubeconfig)})
	kubeconfig, err := plane.WriteKubeconfig("doctor", plane.A.Direct(), cluster.AdminToken)
	if err != nil {
		t.Fatal(err)
	}
	assertDoctorSays := func(t *testing.T, words string, flags ...string) {
		t.Helper()
		arguments := append([]string{"doctor", "-o", "json", "--kubeconfig", kubeconfig, "--mirror", "configmaps"}, flags...)
		// The exit code depends on the other checks.
		report, err := exec.CommandContext(t.Context(), cluster.WeirBinary(), arguments...).CombinedOutput()
		if !strings.Contains(string(report), words) {
			t.Errorf("the doctor (%v) does not say %q:\n%s", err, words, report)
		}
	}

	t.Run("every read is reviewed", func(t *testing.T) {
		flags := []string{"--upstream-authorizers", "Node,RBAC"}
		w := newWorkload(t, plane, "untrusted")
		p := w.startWeir(workloadMirrors, flags...)
		// RBAC allows both callers, and the webhook denies the second.
		name := accountUser(w.namespace, "agent")
		allowed := p.caller(w.certificate(name))
		p.awaitUpstream(allowed, w.settingsWatch())
		p.awaitReason("authorization_config_untrusted")
		p.assertReviewed(allowed, w.settingsWatch(), outcome.isServedByMirror)
		p.assertReviewed(p.caller(w.certificate(name, blockedGroup)), w.settingsWatch(), outcome.isRefused)
		assertDoctorSays(t, "counts only with --trust-authorization-config", flags...)
	})

	t.Run("unless the file is trusted", func(t *testing.T) {
		flags := []string{"--upstream-authorizers", "Node,RBAC", "--trust-authorization-config"}
		w := newWorkload(t, plane, "trusted")
		p := w.startWeir(workloadMirrors, flags...)
		allowed := p.caller(w.certificate(accountUser(w.namespace, "agent")))
		p.awaitUpstream(allowed, w.settingsWatch())
		p.awaitReason("authorization_config_trusted")
		p.awaitLocal(allowed, w.settingsWatch())
		assertDoctorSays(t, "--trust-authorization-config vouches", flags...)
	})
}

// repeatUntil sends a request until the condition holds, often enough for a sample of one in a hundred.
func (p proxy) repeatUntil(description string, c caller, path string, condition func() error) {
	p.t.Helper()
	wait.Eventually(p.t, description, timeout, func() error {
		for range 20 {
			p.send(c.through, path)
		}
		return condition()
	})
}

func TestOnlyTheAuthorizersBeforeAWebhookAreLocal(t *testing.T) {
	if !modes.IsLong() {
		t.Skip("starts another apiserver")
	}
	t.Parallel()
	w := newWorkload(t, startWithWebhook(t, "RBAC,Webhook,Node"), "between")
	p := w.startWeir(workloadMirrors)
	kubelet := p.caller(w.kubelet(w.namespace))
	p.awaitUpstream(kubelet, w.settingsWatch())
	p.awaitLocal(p.caller(w.certificate(accountUser(w.namespace, "agent"), blockedGroup)), w.settingsWatch())
	p.assertReviewed(kubelet, w.settingsWatch(), outcome.isServedByMirror)
	p.assertReviewed(p.caller(w.certificate(nodePrefix+w.namespace, nodesGroup, blockedGroup)), w.settingsWatch(), outcome.isRefused)
}

func TestAuthorizersNoneReviewsEverything(t *testing.T) {
	t.Parallel()
	w := newWorkload(t, shared, "reviewed")
	p := w.startWeir(workloadMirrors, append([]string{"--upstream-authorizers", "none"}, shortInterval...)...)
	c := p.caller(w.podToken())
	p.awaitUpstream(c, w.settingsWatch())
	stream := c.through.MustWatch(t, w.settingsWatch())
	p.assertReviewed(c, w.settingsWatch(), outcome.isServedByMirror)
	w.removePod()
	p.assertEnds(stream, c, w.settingsWatch())
	if p.metrics()[allowedLocally] > 0 || p.hasInfo("authorizers", "none") != nil {
		t.Error(p.state())
	}
}

// TestNoLocalAllowWhileUpstreamIsCutOffFromEtcd stalls the apiserver's link to etcd. Its watches stay open and
// silent, so only a failing consistent list can show weir that its inputs may be old.
func TestNoLocalAllowWhileUpstreamIsCutOffFromEtcd(t *testing.T) {
	t.Parallel()
	// weir counts from when it sent its last successful list, so a slow machine cannot extend the bound.
	const freshnessBound = 15 * time.Second
	plane := startCluster(t, cluster.Options{Lagging: true})
	w := newWorkload(t, plane, "isolated")
	p := w.startWeir(workloadMirrors)
	c, path := p.caller(w.kubelet(w.namespace)), list(configMaps.path(w.namespace), named("settings"))
	account := p.caller(w.certificate(accountUser(w.namespace, "agent")))
	p.awaitLocal(c, path)
	p.awaitLocal(account, path)

	plane.A.EtcdRelay.Stall(true)
	for stalled := time.Now(); time.Since(stalled) < freshnessBound+time.Second; {
		p.send(account.through, path)
		wait.Sleep(t.Context(), 100*time.Millisecond)
	}
	before := p.metrics()[unavailable]
	isNotRefused := func(o outcome) bool { return !o.isRefused() }
	p.assertReviewed(account, path, isNotRefused)
	p.assertReviewed(c, path, isNotRefused)
	p.repeatUntil("a decision is counted as unavailable", account, path, func() error {
		if p.metrics()[unavailable] == before {
			return errors.New(p.state())
		}
		return nil
	})
	p.repeatUntil("the failing probes show", account, path, func() error {
		if p.metrics()[`weir_retry_seconds{operation="authorization"}`] == 0 {
			return errors.New(p.state())
		}
		return nil
	})

	plane.A.EtcdRelay.Stall(false)
	p.awaitLocal(account, path)
	p.awaitLocal(c, path)
}
