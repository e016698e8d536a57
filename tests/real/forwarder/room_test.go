// The node and its pods, as `kubectl describe node` reads them, and the script's check for room.

package forwarder

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

// load is what a node offers, and its pods. A node without pods is one whose pods the kubelet may not list.
type load struct {
	cpu, memory string
	maxPods     int
	pods        []string
}

var lightLoad = load{"2", "4Gi", 110, []string{requesting("100m", "70Mi")}}

func requesting(cpu, memory string) string {
	return fmt.Sprintf(`{"spec": {"containers": [{"resources": {"requests": {"cpu": %q, "memory": %q}}}]}}`, cpu, memory)
}

// mirrorPod is the apiserver's copy of a forwarder's pod.
func mirrorPod(name string) string {
	return fmt.Sprintf(`{"metadata": {"namespace": "kube-system", "name": "%s-node1"}, `, name) + requesting("10m", "64Mi")[1:]
}

// respond serves discovery, the node and its pods.
func (l *load) respond(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/api":
		fmt.Fprint(w, `{"kind": "APIVersions", "versions": ["v1"]}`)
	case "/apis":
		fmt.Fprint(w, `{"kind": "APIGroupList"}`)
	case "/api/v1":
		fmt.Fprint(w, `{"groupVersion": "v1", "resources": [{"name": "nodes", "singularName": "node", "kind": "Node"}]}`)
	case "/api/v1/nodes/node1":
		// Neither the capacity nor a user's annotation may count.
		fmt.Fprintf(w, `{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node1", "annotations": {"a": "\nNon-terminated Pods: (999"}},
			"status": {"capacity": {"cpu": "999", "memory": "9Ti", "pods": "999"}, "allocatable": {"cpu": %q, "memory": %q, "pods": "%d"}}}`,
			l.cpu, l.memory, l.maxPods)
	case "/api/v1/pods":
		if len(l.pods) == 0 {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		fmt.Fprintf(w, `{"apiVersion": "v1", "kind": "PodList", "items": [%s]}`, strings.Join(l.pods, ", "))
	default:
		w.WriteHeader(http.StatusNotFound)
	}
}

func TestScriptStartsNoForwarderWithoutRoom(t *testing.T) {
	t.Parallel()
	withInitContainer := `{"spec": {"initContainers": [{"resources": {"requests": {"cpu": "2"}}}], "containers": [{}]}}`
	for cause, full := range map[string]load{
		"pods: 2 of 2 taken, 1 needed":           {"2", "4Gi", 2, []string{"{}", "{}"}},
		"cpu: 1991m of 2 taken, 10m needed":      {"2", "4Gi", 110, []string{requesting("1", "1Mi"), requesting("991m", "1Mi")}},
		"cpu: 2 of 2 taken":                      {"2", "4Gi", 110, []string{withInitContainer}},
		"memory: 4070Mi of 4194303Ki taken":      {"2", "4194303Ki", 110, []string{requesting("1", "4070Mi")}},
		"memory: 4290e6 of 4Gi taken":            {"2", "4Gi", 110, []string{requesting("1", "429e7")}},
		"memory: 1Gi of 1100M taken":             {"2", "1100M", 110, []string{requesting("1", "1Gi")}},
		"cannot tell whether this node has room": {"2", "4Gi", 110, nil},
	} {
		t.Run(cause, func(t *testing.T) {
			m := newMachine(t)
			m.apiserver.load.Store(&full)
			m.failToMove(t, cause)
			m.assertFiles(t, m.original)
			if m.hasStartedAPod.Load() {
				t.Error("the kubelet has started a forwarder")
			}
		})
	}
}

func TestScriptUsesTheLastRoomAndNeedsMoreOnlyForAnUpdate(t *testing.T) {
	m := newMachine(t)
	other := requesting("990m", "960Mi")
	m.apiserver.load.Store(&load{"1", "1Gi", 2, []string{other}})
	m.succeed(t, "move", "moved")
	moved := m.files(t)

	m.apiserver.load.Store(&load{"1", "1Gi", 2, []string{other, mirrorPod("weir-kubelet-forwarder")}})
	m.succeed(t, "move", "unchanged")
	m.weir = serveLease(t, m.lease, true)
	m.failToMove(t, "no room for a new forwarder")
	m.assertFiles(t, moved)
	m.moveBack(t)
}

func TestScriptChecksTheRoomAgainForTheSecondStart(t *testing.T) {
	t.Parallel()
	other := requesting("990m", "960Mi")
	startWithRoom := func(t *testing.T, laterPod string) *machine {
		m := newMachine(t)
		m.apiserver.load.Store(&load{"1", "1Gi", 2, []string{other}})
		m.apiserver.laterLoad.Store(&load{"1", "1Gi", 2, []string{other, laterPod}})
		return m
	}
	t.Run("a pod has taken the room", func(t *testing.T) {
		m := startWithRoom(t, requesting("10m", "64Mi"))
		m.failToMove(t, "no room for a new forwarder")
		m.assertFiles(t, m.original)
	})
	t.Run("the first start's mirror pod is still there", func(t *testing.T) {
		startWithRoom(t, mirrorPod("weir-kubelet-forwarder")).succeed(t, "move", "moved")
	})
}
