// The preloaded kinds that Cilium defines only with a feature.

package cilium

import (
	"fmt"
	"slices"
	"testing"

	"weir.dev/tests/real/internal/cilium"
	"weir.dev/tests/real/internal/wait"
)

var (
	// agentFeatures are those of the example's preloads that run on the fake datapath, and agentKinds are their kinds.
	agentFeatures = []string{"ciliumEndpointSlice.enabled=true", "envoyConfig.enabled=true"}
	agentKinds    = []string{"ciliumendpointslices.cilium.io", "ciliumenvoyconfigs.cilium.io", "ciliumclusterwideenvoyconfigs.cilium.io"}
	// datapathFeatures are the others, with the values that they need.
	datapathFeatures = []string{"egressGateway.enabled=true", "bpf.masquerade=true", "localRedirectPolicies.enabled=true"}
)

func TestKindsThatAreDefinedLaterGetTheirMirrors(t *testing.T) {
	t.Parallel()
	s := newSite(t, cilium.Values{})
	weir := s.startWeir(t)
	preloads := must(cilium.Preloads())(t)
	missing := func() []string {
		ready := weir.readyMirrors(t)
		return slices.DeleteFunc(slices.Clone(preloads), func(name string) bool { return slices.Contains(ready, name) })
	}
	if late := missing(); !slices.Contains(late, "ciliumendpointslices.cilium.io:json") {
		t.Fatalf("without features, weir lacks only %q", late)
	}

	check(t, s.Upgrade(t.Context(), cilium.Values{WithoutKubeProxy: true, Set: slices.Concat(agentFeatures, datapathFeatures)}))
	const endpoint = 1000
	check(t, s.Create(t.Context(), shape.CiliumEndpointSlice(endpoint)))
	// No client reads these kinds yet, so only the preload can start their mirrors.
	wait.Eventually(t, "the mirrors of the new kinds", patience, func() error {
		if names := missing(); len(names) > 0 {
			return fmt.Errorf("%q are missing", names)
		}
		return nil
	})

	check(t, s.Upgrade(t.Context(), cilium.Values{WithoutKubeProxy: true, Set: agentFeatures}))
	service := newService(t)
	service.setEndpoint(t, weir)
	agent := s.startForwardedAgent(t, service)
	wait.Eventually(t, "mirrors serve the new kinds", patience, func() error {
		addresses := cilium.State{"addresses": must(agent.State(t.Context()))(t)["addresses"]}
		counts := weir.mirroredWatches(t)
		for _, resource := range agentKinds {
			if counts[resource] == 0 {
				return fmt.Errorf("%s is not among %v", resource, counts)
			}
		}
		return compare(addresses, cilium.State{"addresses": {addressLine(shape, endpoint)}})
	})
	weir.assertNothingPassed(t)
	if reads := s.upstreamReads(t, agent); len(reads) > 0 {
		t.Errorf("the apiserver got %v", reads)
	}
}
