// The network: a namespace for each host, with one link to the test's own namespace, which is the router.
// The namespaces have no names, so the kernel removes them with their processes, however the test ends.

package network

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"

	"weir.dev/tests/real/cluster"
)

const (
	subnet = "192.0.2.0/24"
	// routerAddress is also that of the apiserver and the clients.
	routerAddress = "192.0.2.1"
)

// hostNames are the names of the fleet's members.
var hostNames = []string{
	"node-0-0", "node-0-1", "node-1-0", "node-1-1", "node-2-0", "node-2-1", "node-3-0", "node-3-1", "proxy-0", "proxy-1",
}

func addressOf(name string) string { return fmt.Sprint("192.0.2.", 10+slices.Index(hostNames, name)) }

// becomeRouter executes this program again in a new network namespace, which it recognizes by having no address.
func becomeRouter() error {
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return err
	}
	if len(addresses) > 0 {
		// build.sh may have to download modules, which is impossible afterwards.
		shell := []string{"sh", "-c", `../build.sh >/dev/null && exec unshare --net "$@"`, "sh"}
		return syscall.Exec("/bin/sh", append(shell, os.Args...), os.Environ())
	}
	_, err = router.shell("ip link set lo up; ip address add " + routerAddress + " dev lo; echo 1 >/proc/sys/net/ipv4/ip_forward")
	return err
}

// host is a network namespace. Both ends of its link have its name.
type host struct {
	name string
	// launcher runs a command in the namespace.
	launcher []string
}

var router = host{name: "router"}

// newHost adds a host until the test ends.
func newHost(t *testing.T, name string) host {
	sleep := exec.Command("sleep", "infinity")
	sleep.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	holder, err := cluster.StartProcess("hosts", plane.Dir, sleep)
	must(t, err)
	t.Cleanup(holder.Kill)
	h := host{name, []string{"nsenter", fmt.Sprintf("--net=/proc/%d/ns/net", holder.PID())}}
	router.run(t, "ip link add %s type veth peer name %[1]s netns %d", name, holder.PID())
	// The kernel would remove the link too late for the next test.
	t.Cleanup(func() { router.run(t, "ip link delete %s", name) })

	// Without segmentation offload, a fault hits single packets, as on a wire.
	const connect = "ip link set %s gso_max_segs 1 up; ip address add %s peer %s dev %[1]s"
	router.run(t, connect, name, routerAddress, addressOf(name))
	h.run(t, connect, name, addressOf(name), routerAddress)
	// CUBIC is Linux's default. A machine's BBR would hide most of the effect of loss.
	h.run(t, "ip link set lo up; ip route add %s via %s congctl cubic", subnet, routerAddress)
	return h
}

// run formats a shell script, runs it on the host, and returns its output.
func (h host) run(t *testing.T, format string, args ...any) string {
	t.Helper()
	out, err := h.shell(fmt.Sprintf(format, args...))
	must(t, err)
	return out
}

func (h host) shell(script string) (string, error) {
	line := slices.Concat(h.launcher, []string{"sh", "-ec", script})
	out, err := exec.Command(line[0], line[1:]...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %s: %w\n%s", h.name, script, err, out)
	}
	return string(out), nil
}
