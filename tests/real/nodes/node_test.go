// Commands on a node of the own cluster.

package nodes

import (
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
)

type ownNode struct {
	name string
	// pid is that of its containerd, whose namespaces are the node's.
	pid int
}

func ownNodeList(t *testing.T) (nodes []ownNode) {
	t.Helper()
	for n := 1; n <= ownNodes; n++ {
		node, err := findNode(n)
		check(t, err)
		nodes = append(nodes, node)
	}
	return nodes
}

func findNode(number int) (node ownNode, err error) {
	node.name = fmt.Sprint("node", number)
	node.pid, err = listenerPID(filepath.Join(node.home(), "containerd.sock"))
	return node, err
}

// listenerPID asks the kernel, since a process of the cluster knows only its number in the cluster's own namespace.
func listenerPID(socket string) (int, error) {
	connection, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socket})
	if err != nil {
		return 0, err
	}
	defer connection.Close()
	file, err := connection.File()
	if err != nil {
		return 0, err
	}
	defer file.Close()
	peer, err := syscall.GetsockoptUcred(int(file.Fd()), syscall.SOL_SOCKET, syscall.SO_PEERCRED)
	if err != nil {
		return 0, err
	}
	return int(peer.Pid), nil
}

func (n ownNode) home() string { return filepath.Join(ownDir, n.name) }

// run runs a script as the node's root, in its directory.
func (n ownNode) run(script string) (string, error) {
	out, err := shell.Command("nsenter", "--target", strconv.Itoa(n.pid), "--user", "--mount", "--net", "--uts", "--pid", "--wd",
		"env", "HOME="+n.home(), "bash", "-euo", "pipefail", "-c", script).CombinedOutput()
	if err != nil {
		err = errors.Join(err, fmt.Errorf("on %s:\n%s\n%s", n.name, script, out))
	}
	return string(out), err
}

func (n ownNode) sh(t *testing.T, script string) string {
	t.Helper()
	out, err := n.run(script)
	check(t, err)
	return out
}

// nft runs a command of nft in the node's network namespace.
func (n ownNode) nft(command string) (string, error) {
	return n.run(fmt.Sprintf("bash %s/nft.sh '%s'", ownDir, command))
}

// signal sends a signal to the node's containers whose IDs a command prints. It skips those that have ended.
func (n ownNode) signal(t *testing.T, signal, ids string) {
	t.Helper()
	sh(t, fmt.Sprintf(`for id in $(%s); do %s tasks kill --signal %s "$id" || true; done`, ids, ctr(n.name), signal))
}
