// Local authorization before several apiservers.

package localauth

import (
	"fmt"
	"strings"
	"testing"

	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/wait"
)

// TestLocalAuthorizationOutlastsALostAPIServer gives the apiserver two further addresses, which stand for instances.
func TestLocalAuthorizationOutlastsALostAPIServer(t *testing.T) {
	t.Parallel()
	f := newFixture(t, shared, "instances")
	f.grant("instances", "reader", user("instances"), readRule("configmaps"))
	lost, restarted := startInstance(t), startInstance(t)
	lost.Refuse(true)
	p := f.startWeir([]string{"configmaps"}, "--upstream=https://"+lost.Addr(), "--upstream=https://"+restarted.Addr())
	c, path := p.caller(opaqueToken("instances")), list(configMaps.path("instances"))
	p.awaitUpstream(c, path)
	// An instance that has never responded may have any authorizers.
	p.assertReviewed(c, path, func(o outcome) bool { return !o.isRefused() })
	lost.Refuse(false)
	p.awaitLocal(c, path)

	p.takeDown(lost)
	// weir asks all instances again when one returns.
	p.takeDown(restarted)
	restarted.Refuse(false)
	p.awaitInstance(restarted, "ready")
	p.awaitLocal(c, path)
	p.awaitReason("flagz")
}

func startInstance(t *testing.T) *cluster.Relay {
	t.Helper()
	relay, err := cluster.NewRelay()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(relay.Close)
	relay.SetTarget(strings.TrimPrefix(shared.A.Direct().URL, "https://"))
	return relay
}

func (p proxy) takeDown(instance *cluster.Relay) {
	p.t.Helper()
	instance.Refuse(true)
	instance.Cut()
	p.awaitInstance(instance, "not ready")
}

func (p proxy) awaitInstance(instance *cluster.Relay, state string) {
	p.t.Helper()
	series := fmt.Sprintf("weir_apiserver_state{apiserver=%q,state=%q}", instance.Addr(), state)
	wait.Eventually(p.t, "the instance is "+state, timeout, func() error {
		if p.metrics()[series] != 1 {
			return fmt.Errorf("%s is not 1", series)
		}
		return nil
	})
}
