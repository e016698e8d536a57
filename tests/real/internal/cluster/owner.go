// Finding the process behind a loopback connection.

package cluster

import (
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"syscall"
)

// Each server has a single relay, because all clients must use the same address (rendezvous hashing is over
// addresses). The relay therefore identifies a client through the kernel: sock_diag gives the socket's inode,
// and /proc gives the process that has it open. /proc/net/tcp has the inode too, but each lookup would read
// the whole table, which can hold tens of thousands of sockets on a test machine.

// owner returns the name of the process that holds the remote end of a loopback connection, or "".
func owner(connection net.Conn, processes map[string]int) string {
	remote, remoteIsTCP := connection.RemoteAddr().(*net.TCPAddr)
	local, localIsTCP := connection.LocalAddr().(*net.TCPAddr)
	if !remoteIsTCP || !localIsTCP {
		return ""
	}
	inode, err := socketBetween(remote.Port, local.Port)
	if err != nil {
		return ""
	}
	socket := fmt.Sprintf("socket:[%d]", inode)
	for name, pid := range processes {
		if hasOpen(pid, socket) {
			return name
		}
	}
	return ""
}

// Layout of a sock_diag request and response, from linux/inet_diag.h and linux/sock_diag.h.
const (
	sockDiag         = 4  // the netlink family
	sockDiagByFamily = 20 // the message type
	requestLength    = 56
	responseInode    = 68
	noCookie         = 0xffffffff
)

// socketBetween returns the inode of the connected socket between two loopback ports.
func socketBetween(from, to int) (uint32, error) {
	fd, err := syscall.Socket(syscall.AF_NETLINK, syscall.SOCK_RAW|syscall.SOCK_CLOEXEC, sockDiag)
	if err != nil {
		return 0, err
	}
	defer syscall.Close(fd)
	message := make([]byte, syscall.NLMSG_HDRLEN+requestLength)
	native := binary.NativeEndian
	native.PutUint32(message, uint32(len(message)))
	native.PutUint16(message[4:], sockDiagByFamily)
	native.PutUint16(message[6:], syscall.NLM_F_REQUEST)
	query := message[syscall.NLMSG_HDRLEN:]
	query[0], query[1] = syscall.AF_INET, syscall.IPPROTO_TCP
	native.PutUint32(query[4:], ^uint32(0)) // in any state
	binary.BigEndian.PutUint16(query[8:], uint16(from))
	binary.BigEndian.PutUint16(query[10:], uint16(to))
	copy(query[12:], net.IPv4(127, 0, 0, 1).To4())
	copy(query[28:], net.IPv4(127, 0, 0, 1).To4())
	native.PutUint32(query[48:], noCookie)
	native.PutUint32(query[52:], noCookie)
	if err := syscall.Sendto(fd, message, 0, &syscall.SockaddrNetlink{Family: syscall.AF_NETLINK}); err != nil {
		return 0, err
	}
	response := make([]byte, os.Getpagesize())
	n, _, err := syscall.Recvfrom(fd, response, 0)
	if err != nil {
		return 0, err
	}
	if n < syscall.NLMSG_HDRLEN+responseInode+4 || native.Uint16(response[4:]) != sockDiagByFamily {
		return 0, fmt.Errorf("no socket from port %d to port %d", from, to)
	}
	return native.Uint32(response[syscall.NLMSG_HDRLEN+responseInode:]), nil
}

func hasOpen(pid int, socket string) bool {
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return false // the process has exited
	}
	for _, entry := range entries {
		if target, err := os.Readlink(dir + "/" + entry.Name()); err == nil && target == socket {
			return true
		}
	}
	return false
}
