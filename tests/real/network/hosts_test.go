// A host for each of weir's processes. The apiserver and the clients run on the router.

package network

import (
	"slices"
	"testing"

	"weir.dev/tests/real/internal/hosts"
)

// hostNames are the names of the fleet's members.
var hostNames = []string{
	"node-0-0", "node-0-1", "node-1-0", "node-1-1", "node-2-0", "node-2-1", "node-3-0", "node-3-1", "proxy-0", "proxy-1",
}

func addressOf(name string) string { return hosts.Address(slices.Index(hostNames, name)) }

// host fails the test if one of its commands fails.
type host struct{ hosts.Host }

var router = host{hosts.Router}

// newHost adds a host until the test ends.
func newHost(t *testing.T, name string) host {
	h, err := hosts.New(name, addressOf(name), plane.Dir)
	must(t, err)
	t.Cleanup(h.Close)
	must(t, h.Connect())
	// The kernel would remove the link too late for the next test.
	t.Cleanup(func() { router.run(t, "ip link delete %s", name) })
	return host{h}
}

// run formats a shell script, runs it on the host, and returns its output.
func (h host) run(t *testing.T, format string, args ...any) string {
	t.Helper()
	out, err := h.Shell(format, args...)
	must(t, err)
	return out
}
