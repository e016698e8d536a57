// An agent behind the forwarder knows the same as its direct twin, also through weir's faults.

package cilium

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"

	"weir.dev/tests/real/internal/cilium"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/manual"
)

// setups are the two cases of the example, and a user whose own extraEnv replaces the example's.
var setups = map[string]cilium.Values{"with-kube-proxy": {}, "without-kube-proxy": {WithoutKubeProxy: true}, "streaming-lists": {StreamsLists: true}}

func TestAgentKnowsTheSameAsItsTwin(t *testing.T) {
	check(t, cluster.ProvideReleasedBinary(must(manual.Checkout())(t)))
	t.Parallel()
	for name, values := range setups {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newTwins(t, values)
			if got := w.Setting("kube-proxy-replacement"); got != fmt.Sprint(values.WithoutKubeProxy) {
				t.Fatalf("kube-proxy-replacement is %q", got)
			}
			t.Run("no-fault", w.noFault)
			t.Run("killed", w.weirIsKilledAndReturnsCold)
			t.Run("absent", w.agentStartsWithoutWeir)
			t.Run("hangs", w.weirHangs)
			t.Run("definitions", w.definitionsAreUpdated)
			t.Run("upgrade", w.weirIsUpgraded)
		})
	}
}

// startOn starts an agent whose forwarder leads to the pod, and checks that mirrors serve all of its start.
func (s *site) startOn(t *testing.T, weir weirPod) (*service, *cilium.Agent) {
	t.Helper()
	service := newService(t)
	service.setEndpoint(t, weir)
	before := weir.mirroredWatches(t)
	agent := s.startForwardedAgent(t, service)
	weir.awaitAgent(t, before)
	if reads := s.upstreamReads(t, agent); len(reads) > 0 {
		t.Fatalf("the apiserver got %v", reads)
	}
	return service, agent
}

// changeOn takes a round of steps, all of which must reach the agent through the pod's mirrors.
func (w *twins) changeOn(t *testing.T, weir weirPod, agent *cilium.Agent) {
	t.Helper()
	before := len(w.upstreamReads(t, agent))
	w.change(t, agent)
	weir.assertNothingPassed(t)
	if reads := w.upstreamReads(t, agent)[before:]; len(reads) > 0 {
		t.Errorf("the apiserver got %v", reads)
	}
}

func (w *twins) noFault(t *testing.T) {
	weir := w.startWeir(t)
	_, agent := w.startOn(t, weir)
	for range 5 {
		w.changeOn(t, weir, agent)
	}
	// Otherwise the checks of upstreamReads would pass for any agent.
	if len(w.upstreamReads(t, w.direct)) == 0 {
		t.Error("the audit log does not show the direct twin")
	}
}

func (w *twins) weirIsKilledAndReturnsCold(t *testing.T) {
	weir := w.startWeir(t)
	service, agent := w.startOn(t, weir)
	w.changeOn(t, weir, agent)
	w.changeDuring(t, func() {
		weir.Process.Kill()
		service.removeEndpoint()
	})
	w.change(t, agent)
	w.moveToNewWeir(t, service, agent)
}

func (w *twins) agentStartsWithoutWeir(t *testing.T) {
	service := newService(t)
	agent := w.startForwardedAgent(t, service)
	w.change(t, agent)
	w.moveToNewWeir(t, service, agent)
}

func (w *twins) moveToNewWeir(t *testing.T, service *service, agent *cilium.Agent) {
	t.Helper()
	var weir weirPod
	w.changeDuring(t, func() {
		weir = w.startWeir(t)
		service.setEndpoint(t, weir)
		weir.awaitAgent(t, nil)
	})
	w.changeOn(t, weir, agent)
}

func (w *twins) weirHangs(t *testing.T) {
	weir := w.startWeir(t)
	_, agent := w.startOn(t, weir)
	w.changeOn(t, weir, agent)
	before := weir.mirroredWatches(t)
	check(t, weir.Process.Stop())
	w.change(t, agent)
	w.changeDuring(t, func() {
		check(t, weir.Process.Continue())
		weir.awaitAgent(t, before)
	})
	w.changeOn(t, weir, agent)
}

func (w *twins) weirIsUpgraded(t *testing.T) {
	// The last release exits if a preloaded kind has no definition.
	for _, preload := range must(cilium.Preloads())(t) {
		if name, _, _ := strings.Cut(preload, ":"); strings.HasSuffix(name, cilium.Group) {
			check(t, w.Define(t.Context(), name))
		}
	}
	old := w.startWeirOf(t, w.renderWeir(t, cluster.ReleasedChart), os.Getenv(cluster.ReleasedBinaryEnv))
	service, agent := w.startOn(t, old)
	w.changeOn(t, old, agent)
	var weir weirPod
	w.changeDuring(t, func() {
		weir = w.startWeir(t)
		service.setEndpoint(t, weir)
		check(t, old.Process.Signal(syscall.SIGTERM))
		weir.awaitAgent(t, nil)
		if code := old.Process.ExitCode(); code != 0 {
			t.Errorf("the old pod has exited with %d", code)
		}
	})
	w.changeOn(t, weir, agent)
	if reads := w.upstreamReads(t, agent); len(reads) > 0 {
		t.Errorf("during the upgrade, the apiserver got %v", reads)
	}
}

func (w *twins) definitionsAreUpdated(t *testing.T) {
	weir := w.startWeir(t)
	_, agent := w.startOn(t, weir)
	w.changeOn(t, weir, agent)
	// weir lists a kind again after such a change, and until then the apiserver decides about the watches that resume.
	weir.allowedReasons = []string{"mirror is loading", "too old"}
	w.changeDuring(t, func() {
		for _, name := range must(w.Definitions(t.Context()))(t) {
			w.addField(t, name)
		}
	})
	w.change(t, agent)
	w.awaitNoUpstreamWatch(t, agent)
	// An upgrade of Cilium then restarts the agents.
	_, restarted := w.startOn(t, weir)
	w.change(t, agent, restarted)
	w.awaitNoUpstreamWatch(t, agent)
	w.changeOn(t, weir, restarted)
}

// addField changes a definition's schema, as an upgrade of Cilium does. The apiserver then ends the watches of that kind.
func (s *site) addField(t *testing.T, name string) {
	t.Helper()
	admin := s.plane.Upstream(cluster.AdminToken, "weir-suite/definitions")
	defer admin.Close()
	path := cilium.DefinitionsPath + "/" + name
	var definition struct {
		Spec struct {
			Versions []map[string]any `json:"versions"`
		} `json:"spec"`
	}
	check(t, json.Unmarshal(admin.Get(t, path).Body, &definition))
	for _, version := range definition.Spec.Versions {
		schema := version["schema"].(map[string]any)["openAPIV3Schema"].(map[string]any)
		schema["properties"].(map[string]any)[uniqueName("field")] = map[string]any{"type": "string"}
	}
	must(admin.Write(t.Context(), http.MethodPatch, path, must(json.Marshal(definition))(t)))(t)
}
