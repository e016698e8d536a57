// A stand-in for the files of cgroup version 2, from which weir learns the memory of its sockets. It enforces nothing.

package memory

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"weir.dev/tests/real/cluster"
)

// cgroup is the directory that one process sees as /sys/fs/cgroup.
type cgroup string

func newCgroup(t *testing.T) cgroup {
	directory := t.TempDir()
	must(t, os.WriteFile(filepath.Join(directory, "memory.max"), fmt.Appendln(nil, containerBytes), 0o644))
	return cgroup(directory)
}

// placement gives the process a mount namespace of its own.
func (c cgroup) placement() cluster.Placement {
	const script = `mount --bind "$0" /sys/fs/cgroup && exec "$@"`
	return cluster.Placement{Launcher: []string{"unshare", "--mount", "--propagation", "private", "sh", "-c", script, string(c)}}
}

// reportSockets replaces the file at once, so that weir never reads a part of it.
func (c cgroup) reportSockets(bytes int64) error {
	stat := filepath.Join(string(c), "memory.stat")
	return errors.Join(os.WriteFile(stat+".new", fmt.Appendln(nil, "sock", bytes), 0o644), os.Rename(stat+".new", stat))
}
