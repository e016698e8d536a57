// Package cilium runs Cilium's real agent behind the forwarder, beside a twin that reads directly. Both charts are rendered with
// the values in deploy/examples, and weir has its default settings. No datapath runs. haproxy must be on PATH.
package cilium

import (
	"fmt"
	"os"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/audit"
	"weir.dev/tests/real/internal/cilium"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/modes"
)

// patience ends the wait for something that must happen. The chart lets the agent's client back off for two minutes.
const patience = 4 * time.Minute

const (
	weirNamespace = "weir"
	weirChart     = "deploy/chart"
	// ownNode is the node of all agents, so that they must all know the same.
	ownNode = 0
)

// shape keeps largeKinds above the 200 objects of a direct read, although the history deletes up to a quarter of them.
var shape = cilium.Shape{Nodes: 8, Identities: 300, Endpoints: 300, Services: 300, Policies: 10}

// apiserverSlice is what the apiserver would publish if it were not on loopback. weir waits for it before it is ready. Nothing
// connects to its address.
const apiserverSlice = `
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: kubernetes, namespace: default, labels: {kubernetes.io/service-name: kubernetes}}
addressType: IPv4
endpoints: [{addresses: [192.0.2.1], conditions: {ready: true}}]
ports: [{name: https, port: 6443}]`

func TestMain(m *testing.M) {
	// The tests mostly wait for the forwarder's checks.
	modes.SetParallelism(3)
	os.Exit(m.Run())
}

// site is a control plane with the objects of both charts, and without a running agent or weir.
type site struct {
	*cilium.Installation
	plane *cluster.Cluster
	audit *audit.Log
	chart cilium.Manifests // weir's
}

func newSite(t *testing.T, values cilium.Values) *site {
	t.Helper()
	plane := must(cluster.Start(t.Context(), cluster.Options{
		SingleAPIServer: true, Unseeded: true, NoWeir: true, DefaultHistory: true,
		// The example's cluster IP is in this range.
		Flags: []string{"--service-cluster-ip-range=10.96.0.0/12"},
	}))(t)
	t.Cleanup(plane.Close)
	s := &site{Installation: must(cilium.InstallWith(t.Context(), plane, values))(t), plane: plane, audit: audit.NewLog(plane.A)}
	check(t, s.Fill(t.Context(), shape))
	s.chart = s.renderWeir(t, weirChart)
	// A controller would publish this ConfigMap, for which weir waits too.
	rootCA := fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: kube-root-ca.crt, namespace: %s}, data: {ca.crt: %q}}", weirNamespace, plane.ServerCA())
	check(t, s.Apply(t.Context(), append(s.chart, apiserverSlice, rootCA), "Secret", "FlowSchema", "Service", "EndpointSlice"))
	return s
}

// renderWeir adds to the example the values that `helm install` reads from a cluster.
func (s *site) renderWeir(t *testing.T, chart string) cilium.Manifests {
	t.Helper()
	return must(s.Render(t.Context(), "weir", chart, weirNamespace, "--values", cilium.WeirValues,
		"--set=namespace.create=true,certificates.renderOnce=true,forwarder.apiserver="+s.plane.A.Direct().URL,
		"--set-file=forwarder.clusterCA="+s.plane.PKIFile("ca.crt")))(t)
}

func podOf(t *testing.T, chart cilium.Manifests, kind, name string) corev1.PodTemplateSpec {
	t.Helper()
	// A DaemonSet has its template in the same field.
	var workload appsv1.Deployment
	check(t, chart.Decode(kind, name, &workload))
	return workload.Spec.Template
}

// startAgent returns an agent that has synced. Its name is unique in the run.
func (s *site) startAgent(t *testing.T, options cilium.AgentOptions) *cilium.Agent {
	t.Helper()
	options.Node, options.Name = ownNode, uniqueName("agent")
	agent := must(s.StartAgentWith(t.Context(), options))(t)
	stopAtEnd(t, agent.Process)
	check(t, agent.AwaitSynced(t.Context()))
	return agent
}
