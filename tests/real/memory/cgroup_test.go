// A stand-in for the files of cgroup version 2, from which weir learns its limit and the memory of its sockets. It enforces nothing.

package memory

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"weir.dev/tests/real/internal/cluster"
)

// cgroup is the directory that one process sees as /sys/fs/cgroup.
type cgroup struct {
	directory string
	// otherSockets are added to the bytes of the process's sockets.
	otherSockets atomic.Int64
}

// inContainers gives each process of the topology a cgroup with this limit.
func inContainers(t *testing.T, topology *cluster.Topology, limit int64) map[string]*cgroup {
	names := []string{"serve", "proxy-0"}
	for shard := range topology.Shards {
		names = append(names, fmt.Sprintf("node-%d-0", shard))
	}
	cgroups := map[string]*cgroup{}
	topology.Placements = map[string]cluster.Placement{}
	for _, name := range names {
		cgroups[name] = &cgroup{directory: t.TempDir()}
		must(t, cgroups[name].setLimit(limit))
		topology.Placements[name] = cgroups[name].placement()
	}
	return cgroups
}

// placement gives the process a mount namespace of its own.
func (c *cgroup) placement() cluster.Placement {
	const script = `mount --bind "$0" /sys/fs/cgroup && exec "$@"`
	return cluster.Placement{Launcher: []string{"unshare", "--mount", "--propagation", "private", "sh", "-c", script, c.directory}}
}

func (c *cgroup) setLimit(bytes int64) error { return c.write("memory.max", fmt.Appendln(nil, bytes)) }

func (c *cgroup) reportSockets(bytes int64) error {
	return c.write("memory.stat", fmt.Appendln(nil, "sock", bytes+c.otherSockets.Load()))
}

// write replaces a file at once, so that weir never reads a part of it.
func (c *cgroup) write(name string, content []byte) error {
	file := filepath.Join(c.directory, name)
	return errors.Join(os.WriteFile(file+".new", content, 0o644), os.Rename(file+".new", file))
}
