// The namespaces in which the cluster runs.

package kubemark

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"

	"weir.dev/tests/real/internal/hosts"
)

// These are in the program's own /run.
const (
	nodesDir  = "/run/nodes"
	hostsFile = "/run/hosts" // mounted at /etc/hosts
)

// outerMountsVariable names the mount namespace that the program was started in.
const outerMountsVariable = "WEIR_OUTER_MOUNTS"

// mountScript gives the kubelets, which look at their host and write to it, an empty one. Names resolve only through hostsFile.
const mountScript = `
mount -t tmpfs none /run
mount -t tmpfs none /var/log
echo nameserver 127.0.0.1 >/run/resolv.conf
touch /run/kmsg ` + hostsFile + `
resolver=$(readlink -m /etc/resolv.conf)
case $resolver in /run/*) install -D /dev/null "$resolver" ;; esac
mount --bind /run/resolv.conf "$resolver"
mount --bind ` + hostsFile + ` /etc/hosts
# Hundreds of HAProxy processes would each parse the system's CAs, which nothing here needs.
[ ! -d /etc/ssl/certs ] || mount -t tmpfs none /etc/ssl/certs
[ ! -e /dev/kmsg ] || mount --bind /run/kmsg /dev/kmsg`

// Isolate executes this program again in mount and network namespaces of its own, with loopback as the only interface. It needs
// root, iproute2 and nftables.
func Isolate() error {
	if err := unshareMounts(); err != nil {
		return fmt.Errorf("cannot make a mount namespace: %w", err)
	}
	if err := hosts.BecomeRouter(); err != nil {
		return fmt.Errorf("cannot make a network namespace: %w", err)
	}
	if _, err := hosts.Router.Shell("%s", mountScript); err != nil {
		return err
	}
	// Go raises its own limit of open files, but hands it on to child processes only after an explicit call.
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return err
	}
	return syscall.Setrlimit(syscall.RLIMIT_NOFILE, &files)
}

func unshareMounts() error {
	current, err := os.Readlink("/proc/self/ns/mnt")
	if err != nil {
		return err
	}
	if outer := os.Getenv(outerMountsVariable); outer != "" && outer != current {
		return nil
	}
	unshare, err := exec.LookPath("unshare")
	if err != nil {
		return err
	}
	os.Setenv(outerMountsVariable, current)
	return syscall.Exec(unshare, append([]string{unshare, "--mount", "--propagation", "private"}, os.Args...), os.Environ())
}
