// Package hosts makes a network without a route out: a namespace for each host, with one link to the program's own
// namespace, which is the router. The namespaces have no names, so the kernel removes them with their processes, however the
// program ends.
package hosts

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"

	"weir.dev/tests/real/internal/cluster"
)

const (
	subnet = "192.0.2.0/24"
	// RouterAddress is also that of the servers and clients that the program runs without a launcher.
	RouterAddress = "192.0.2.1"
)

// Address returns the address for the host with this number.
func Address(number int) string { return fmt.Sprint("192.0.2.", 10+number) }

// Host is a network namespace. Both ends of its link have its name.
type Host struct {
	Name    string
	Address string
	// Launcher runs a command in the namespace.
	Launcher []string

	holder *cluster.Process
}

// Router is the program's own namespace. Use it only after BecomeRouter.
var Router = Host{Name: "router", Address: RouterAddress}

// BecomeRouter executes this program again in a new network namespace, which it recognizes by having no address.
func BecomeRouter() error {
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return err
	}
	if len(addresses) > 0 {
		root, err := cluster.Root()
		if err != nil {
			return err
		}
		// build.sh may have to download modules, which is impossible afterwards.
		shell := []string{"sh", "-c", `"$0" >/dev/null && exec unshare --net "$@"`, filepath.Join(root, "build.sh")}
		return syscall.Exec("/bin/sh", append(shell, os.Args...), os.Environ())
	}
	os.Setenv("NO_PROXY", "*")
	_, err = Router.Shell("ip link set lo up; ip address add %s dev lo; echo 1 >/proc/sys/net/ipv4/ip_forward", RouterAddress)
	return err
}

// New adds a host without a link. The caller closes it.
func New(name, address, logDir string) (Host, error) {
	sleep := exec.Command("sleep", "infinity")
	sleep.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	holder, err := cluster.StartProcess("hosts", logDir, sleep)
	if err != nil {
		return Host{}, err
	}
	launcher := []string{"nsenter", fmt.Sprintf("--net=/proc/%d/ns/net", holder.PID())}
	return Host{Name: name, Address: address, Launcher: launcher, holder: holder}, nil
}

// Close ends the namespace, once no other process runs in it.
func (h Host) Close() { h.holder.Kill() }

// Connect gives the host a link without a delay.
func (h Host) Connect() error {
	if _, err := Router.Shell("ip link add %s type veth peer name %[1]s netns %d", h.Name, h.holder.PID()); err != nil {
		return err
	}
	// Without segmentation offload, a fault hits single packets, as on a wire.
	return h.configure("gso_max_segs 1")
}

// configure sets options, addresses and routes at both ends of the link.
func (h Host) configure(options string) error {
	// CUBIC is Linux's default. A machine's BBR would hide most of the effect of loss.
	const script = "ip link set lo up; ip link set %s %s up; ip address add %s dev %[1]s; ip route add %[4]s dev %[1]s congctl cubic"
	if _, err := Router.Shell(script, h.Name, options, RouterAddress, h.Address); err != nil {
		return err
	}
	_, err := h.Shell(script, h.Name, options, h.Address, subnet+" via "+RouterAddress+" onlink")
	return err
}

// Shell formats a script, runs it on the host, and returns its output.
func (h Host) Shell(format string, args ...any) (string, error) {
	script := fmt.Sprintf(format, args...)
	line := slices.Concat(h.Launcher, []string{"sh", "-ec", script})
	out, err := exec.Command(line[0], line[1:]...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %s: %w\n%s", h.Name, script, err, out)
	}
	return string(out), nil
}
