// Ports that stay free across restarts.

package cluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"sync"
)

// A restarted process needs its port to be free. The kernel assigns ephemeral ports to outgoing connections,
// so ports that must survive a restart come from below that range.
const (
	minStablePort = 20000
	maxStablePort = 32000
)

// portClaims holds a UDP socket with the number of each chosen port until this process exits. It keeps the jobs that
// run beside this one from choosing a port whose server has not started yet, or is down.
var portClaims struct {
	sync.Mutex
	sockets []net.PacketConn
}

// stablePort returns a free port outside the ephemeral range that no running test process has chosen.
func stablePort() (int, error) {
	low, high, err := ephemeralPorts()
	if err != nil {
		return 0, err
	}
	portClaims.Lock()
	defer portClaims.Unlock()
	const attempts = 1000
	for range attempts {
		port := minStablePort + rand.IntN(maxStablePort-minStablePort)
		if port >= low && port <= high {
			continue
		}
		claim, err := net.ListenPacket("udp", address(port))
		if err != nil {
			continue
		}
		listener, err := net.Listen("tcp", address(port))
		if err != nil {
			claim.Close()
			continue
		}
		listener.Close()
		portClaims.sockets = append(portClaims.sockets, claim)
		return port, nil
	}
	return 0, errors.New("no free port outside the ephemeral range")
}

// ClaimPort returns a free loopback port for a program that cannot report which one the kernel has given it.
func ClaimPort() (int, error) { return stablePort() }

func address(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

// ephemeralPorts returns the kernel's ephemeral port range, inclusive.
func ephemeralPorts() (low, high int, err error) {
	text, err := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	if err != nil {
		return 0, 0, err
	}
	_, err = fmt.Sscan(string(text), &low, &high)
	return low, high, err
}
