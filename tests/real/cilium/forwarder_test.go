// The way from an agent to weir: the chart's forwarder, and a stand-in for weir's Service.

package cilium

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"weir.dev/tests/real/internal/cilium"
	"weir.dev/tests/real/internal/cluster"
	"weir.dev/tests/real/internal/pods"
)

// freeAddress has a host of its own on loopback, so its port is free. A trial listener would live on in a process that another test is starting.
func freeAddress() string { return net.JoinHostPort(pods.RandomIPv4(), "7443") }

// service refuses connections while it has no endpoint.
type service struct {
	address string
	relay   *cluster.Relay // nil without an endpoint
}

func newService(t *testing.T) *service {
	t.Helper()
	s := &service{address: freeAddress()}
	t.Cleanup(s.removeEndpoint)
	return s
}

// setEndpoint sends new connections to the pod, and leaves the open ones.
func (s *service) setEndpoint(t *testing.T, pod weirPod) {
	t.Helper()
	if s.relay == nil {
		s.relay = must(cluster.NewRelayAt(s.address))(t)
	}
	s.relay.SetTarget(pod.Address("https"))
}

func (s *service) removeEndpoint() {
	if s.relay != nil {
		s.relay.Close()
		s.relay = nil
	}
}

// startForwarder runs the container of the chart's DaemonSet, and returns its address.
func (s *site) startForwarder(t *testing.T, weir *service) string {
	t.Helper()
	var files corev1.ConfigMap
	check(t, s.chart.Decode("ConfigMap", "weir-forwarder", &files))
	dir := t.TempDir()
	for name, text := range files.Data {
		check(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	container := podOf(t, s.chart, "DaemonSet", "weir-forwarder").Spec.Containers[0]
	local := strings.NewReplacer(container.VolumeMounts[0].MountPath, dir)
	command := exec.Command(container.Command[0])
	for _, argument := range container.Command[1:] {
		command.Args = append(command.Args, local.Replace(argument))
	}
	for _, variable := range container.Env {
		command.Env = append(command.Env, variable.Name+"="+local.Replace(variable.Value))
	}
	// A later entry replaces an earlier one.
	address := freeAddress()
	command.Env = append(command.Env, "LISTEN="+address, "WEIR="+weir.address)
	process := must(cluster.StartProcess(uniqueName("forwarder"), s.plane.Dir, command))(t)
	stopAtEnd(t, process)
	check(t, process.Await(t.Context(), func() error {
		connection, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return connection.Close()
	}))
	return address
}

// startForwardedAgent starts an agent with a forwarder of its own.
func (s *site) startForwardedAgent(t *testing.T, weir *service) *cilium.Agent {
	t.Helper()
	return s.startAgent(t, cilium.AgentOptions{Forwarder: s.startForwarder(t, weir)})
}
